//! Lets `cargo build` link the extension on macOS, where only maturin would otherwise pass the linker's arguments.

fn main() {
    pyo3_build_config::add_extension_module_link_args();
}
