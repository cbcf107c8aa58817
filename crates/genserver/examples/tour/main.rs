//! Runs five small programs in turn. Each file is a whole program, which also works as a `main.rs`.
//!
//! `cargo run -p clusterluck-genserver --example tour`

mod counter;
mod echo;
mod node_death;
mod pool;
mod versions;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    echo::main()?;
    counter::main()?;
    pool::main()?;
    node_death::main()?;
    versions::main()
}
