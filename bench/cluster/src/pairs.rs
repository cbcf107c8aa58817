//! Two contenders, which alternate their order.

use crate::Failure;
use crate::load::median;

/// Returns pairs of samples, in the order of `contenders`.
pub async fn alternate<C: Copy, T: Default>(
    samples: usize,
    contenders: [C; 2],
    sample: impl AsyncFn(C) -> Result<T, Failure>,
) -> Result<Vec<[T; 2]>, Failure> {
    let mut pairs = Vec::new();
    for number in 0..samples {
        let mut pair = [T::default(), T::default()];
        for index in [number % 2, 1 - number % 2] {
            pair[index] = sample(contenders[index]).await?;
        }
        pairs.push(pair);
    }
    Ok(pairs)
}

/// Prints the median of each, and that of their ratios.
pub fn print_pairs([first, second]: [&str; 2], unit: &str, pairs: &[[f64; 2]]) {
    let figure = |index: usize| median(&mut Vec::from_iter(pairs.iter().map(|pair| pair[index])));
    let mut ratios = Vec::from_iter(pairs.iter().map(|pair| pair[0] / pair[1]));
    print!(
        "  {first} {:.2} {unit}, {second} {:.2} {unit}: {:.2} ×",
        figure(0),
        figure(1),
        median(&mut ratios)
    );
    match ratios[..] {
        [lowest, .., highest] => println!(" ({lowest:.2} to {highest:.2})"),
        _ => println!(" (one sample)"),
    }
}
