//! The heat map of a figure between pairs, whose size does not grow with the square of the ends.

use trimtab_stats::chart::Plot;

/// The most rows and columns.
const SIDE: usize = 32;

/// A symmetric grid over `ends`, each with a short name for its column and a long one for its row. Beyond [`SIDE`] ends
/// a cell stands for a block of them, and shows the `worse` of its pairs.
pub(crate) fn of_pairs(
    (what, unit): (&str, &str),
    ends: &[(String, String)],
    pairs: impl Iterator<Item = (usize, usize, f64)>,
    worse: fn(f64, f64) -> f64,
) -> Plot {
    let block = ends.len().div_ceil(SIDE).max(1);
    let side = ends.len().div_ceil(block);
    let mut values = vec![vec![None; side]; side];
    for (a, b, value) in pairs {
        for (row, column) in [(a / block, b / block), (b / block, a / block)] {
            values[row][column] = Some(values[row][column].map_or(value, |there| worse(there, value)));
        }
    }
    let title = if block == 1 { what.to_owned() } else { format!("{what}, the worst of {block} from") };
    let (columns, rows) = ends.iter().step_by(block).cloned().unzip();
    Plot::Grid { value: unit.to_owned(), x: (title.clone(), columns), y: (title, rows), values }
}

#[cfg(test)]
mod tests {
    use trimtab_stats::chart::Plot;

    #[test]
    fn one_slow_pair_of_many_stays_visible() {
        let ends: Vec<_> = (0..100_000).map(|end| (end.to_string(), end.to_string())).collect();
        let pairs = (0..99_999).map(|end| (end, end + 1, if end == 50_001 { 1.0 } else { 9.0 }));
        let Plot::Grid { values, x, .. } = super::of_pairs(("rank", "GB/s"), &ends, pairs, f64::min) else {
            panic!("not a grid");
        };
        assert_eq!((values.len(), x.1.len()), (32, 32));
        assert_eq!((values[16][16], values[0][0], values[0][5]), (Some(1.0), Some(9.0), None));
    }
}
