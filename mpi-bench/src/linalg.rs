//! Single-threaded dense linear algebra on column-major slices. Only the matrix product is tuned: [`Product`], and
//! [`gemm_unpacked`] for small matrices.

mod cache;
mod pack;
mod product;
#[cfg(all(test, target_arch = "x86_64"))]
mod registers;
mod tile;
mod unpacked;

pub use product::Product;
pub use unpacked::gemm_unpacked;

/// A column-major matrix in a slice: element (i, j) is `data[i + j * ld]`.
#[derive(Debug, Clone, Copy)]
pub struct Mat<'a> {
    /// The elements, starting with (0, 0).
    pub data: &'a [f64],
    /// Distance between columns, at least the number of rows.
    pub ld: usize,
}

impl<'a> Mat<'a> {
    /// The submatrix that starts at (`row`, `col`); empty if that is out of range.
    fn rest(self, row: usize, col: usize) -> Mat<'a> {
        Mat { data: self.data.get(row + col * self.ld..).unwrap_or_default(), ld: self.ld }
    }
}

/// A mutable [`Mat`].
#[derive(Debug)]
pub struct MatMut<'a> {
    /// The elements, starting with (0, 0).
    pub data: &'a mut [f64],
    /// Distance between columns, at least the number of rows.
    pub ld: usize,
}

fn fits(len: usize, rows: usize, cols: usize, ld: usize) -> bool {
    cols == 0 || rows == 0 || (ld >= rows && (cols - 1) * ld + rows <= len)
}

/// `y <- beta y + alpha A x`, with A m x n.
///
/// # Panics
/// A slice is too short for its shape.
pub fn gemv((m, n): (usize, usize), alpha: f64, a: Mat<'_>, x: &[f64], beta: f64, y: &mut [f64]) {
    assert!(fits(a.data.len(), m, n, a.ld) && x.len() >= n && y.len() >= m, "gemv: operand too short");
    for value in &mut y[..m] {
        *value *= beta;
    }
    for (j, &xj) in x[..n].iter().enumerate() {
        let column = &a.data[j * a.ld..j * a.ld + m];
        for (value, &aij) in y.iter_mut().zip(column) {
            *value += alpha * xj * aij;
        }
    }
}

/// The larger value, or NaN if either is. `f64::max` would hide a NaN from the verification.
#[must_use]
pub fn max_or_nan(a: f64, b: f64) -> f64 {
    if a > b || a.is_nan() { a } else { b }
}

/// Largest row sum of absolute values of the m x n matrix.
#[must_use]
pub fn norm_inf((m, n): (usize, usize), a: Mat<'_>) -> f64 {
    let mut sums = vec![0.0; m];
    for j in 0..n {
        for (sum, value) in sums.iter_mut().zip(&a.data[j * a.ld..j * a.ld + m]) {
            *sum += value.abs();
        }
    }
    sums.into_iter().fold(0.0, max_or_nan)
}

#[cfg(test)]
mod tests {
    use super::{Mat, gemv, norm_inf};

    #[test]
    fn gemv_agrees_with_the_definition() {
        let (m, n, ld) = (5, 3, 6);
        let a: Vec<f64> = (0..ld * n).map(|i| (i as f64).sin()).collect();
        let x = [1.0, -2.0, 0.5];
        let y0: Vec<f64> = (0..m).map(|i| i as f64).collect();
        let mut y = y0.clone();
        gemv((m, n), 2.0, Mat { data: &a, ld }, &x, -1.0, &mut y);
        for i in 0..m {
            let dot: f64 = (0..n).map(|j| a[i + j * ld] * x[j]).sum();
            assert!((y[i] - (2.0 * dot - y0[i])).abs() < 1e-12);
        }
    }

    #[test]
    fn norm_sees_nan() {
        let data = [1.0, -2.0, 3.0, 4.0];
        assert_eq!(norm_inf((2, 2), Mat { data: &data, ld: 2 }), 6.0);
        assert!(norm_inf((2, 2), Mat { data: &[1.0, f64::NAN, 3.0, 4.0], ld: 2 }).is_nan());
    }
}
