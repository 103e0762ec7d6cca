//! Complex numbers in SIMD lanes, with the real parts in one vector and the imaginary parts in another. Arithmetic in this form needs
//! no shuffles. One source serves every width of vector.

use std::any::Any;
use std::f64::consts::FRAC_1_SQRT_2;
use std::ops::{Add, Mul, Sub};

use pulp::Simd;
use pulp::bytemuck::{cast_slice, cast_slice_mut};
#[cfg(target_arch = "x86_64")]
use pulp::{
    bytemuck::cast,
    x86::{V3, V4},
};
use rustfft::num_complex::Complex64;

/// Points of the largest butterfly, and lanes of the widest vector.
pub(super) const POINTS: usize = 8;

/// The memory of as many complex numbers as a vector has lanes.
pub(super) type Pair<S> = [<S as Simd>::f64s; 2];

/// A complex number in each lane.
#[derive(Clone, Copy)]
pub(super) struct Split<S: Simd> {
    simd: S,
    re: S::f64s,
    im: S::f64s,
}

/// Which of the adjacent numbers [`Split::load`] puts into a lane.
#[inline(always)]
pub(super) const fn number_in<S: Simd>(lane: usize) -> usize {
    lane / 2 + lane % 2 * (S::F64_LANES / 2)
}

/// Swaps the odd groups of `GROUP` lanes in the first of two vectors with the even groups in the second.
#[inline(always)]
fn exchange_lanes<T, const GROUP: usize>(both: &mut [T]) {
    let lanes = both.len() / 2;
    for lane in 0..lanes {
        if lane & GROUP != 0 {
            both.swap(lane, lanes + lane - GROUP);
        }
    }
}

/// [`exchange_lanes`] on vectors. With more than two lanes, the compiler would not find the instructions by itself.
#[inline(always)]
fn exchange<S: Simd, const GROUP: usize>(simd: S, mut pair: Pair<S>) -> Pair<S> {
    let simd: &dyn Any = &simd;
    #[cfg(target_arch = "x86_64")]
    if let Some(V3 { avx, .. }) = simd.downcast_ref() {
        let [a, b] = cast(pair);
        return cast(match GROUP {
            1 => [avx._mm256_unpacklo_pd(a, b), avx._mm256_unpackhi_pd(a, b)],
            _ => [avx._mm256_permute2f128_pd::<0x20>(a, b), avx._mm256_permute2f128_pd::<0x31>(a, b)],
        });
    } else if let Some(V4 { avx512f, .. }) = simd.downcast_ref() {
        let mut from = [0u64, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15];
        exchange_lanes::<_, GROUP>(&mut from);
        let ([a, b], [first, second]) = (cast(pair), cast(from));
        return cast([
            avx512f._mm512_permutex2var_pd(a, first, b),
            avx512f._mm512_permutex2var_pd(a, second, b),
        ]);
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = simd;
    exchange_lanes::<f64, GROUP>(cast_slice_mut(&mut pair));
    pair
}

/// Transposes a square: the first numbers of `square`, as many as a vector has lanes.
#[inline(always)]
pub(super) fn transpose<S: Simd>(square: &mut [Split<S>; POINTS]) {
    #[inline(always)]
    fn step<S: Simd, const GROUP: usize>(square: &mut [Split<S>; POINTS]) {
        for at in 0..S::F64_LANES {
            if at & GROUP != 0 {
                let (a, b) = (square[at - GROUP], square[at]);
                [square[at - GROUP].re, square[at].re] = exchange::<S, GROUP>(a.simd, [a.re, b.re]);
                [square[at - GROUP].im, square[at].im] = exchange::<S, GROUP>(a.simd, [a.im, b.im]);
            }
        }
    }
    // This step parts the even columns from the odd ones, so the others need only be made for those that are used.
    step::<S, 2>(square);
    step::<S, 1>(square);
    step::<S, 4>(square);
}

impl<S: Simd> Split<S> {
    #[inline(always)]
    pub(super) fn new(simd: S, [re, im]: Pair<S>) -> Self {
        Self { simd, re, im }
    }

    /// The inverse of [`Self::new`].
    #[inline(always)]
    pub(super) fn parts(self) -> Pair<S> {
        [self.re, self.im]
    }

    #[inline(always)]
    pub(super) fn splat(simd: S, value: Complex64) -> Self {
        Self::new(simd, [simd.splat_f64s(value.re), simd.splat_f64s(value.im)])
    }

    /// From adjacent complex numbers, in the order of [`number_in`].
    #[inline(always)]
    pub(super) fn load(simd: S, numbers: Pair<S>) -> Self {
        Self::new(simd, exchange::<S, 1>(simd, numbers))
    }

    /// The inverse of [`Self::load`].
    #[inline(always)]
    pub(super) fn numbers(self) -> Pair<S> {
        exchange::<S, 1>(self.simd, self.parts())
    }

    /// `self + other` and `self - other`.
    #[inline(always)]
    pub(super) fn dft2(self, other: Self) -> [Self; 2] {
        [self + other, self - other]
    }

    /// [`Self::dft2`] with `-i other`.
    #[inline(always)]
    fn dft2_turned(self, other: Self) -> [Self; 2] {
        let Self { simd, re, im } = self;
        [
            Self::new(simd, [simd.add_f64s(re, other.im), simd.sub_f64s(im, other.re)]),
            Self::new(simd, [simd.sub_f64s(re, other.im), simd.add_f64s(im, other.re)]),
        ]
    }

    /// [`Self::dft2`] with `factor other`, for a real factor.
    #[inline(always)]
    fn dft2_scaled(self, factor: f64, other: Self) -> [Self; 2] {
        let (Self { simd, re, im }, factor) = (self, self.simd.splat_f64s(factor));
        let sum = [simd.mul_add_e_f64s(factor, other.re, re), simd.mul_add_e_f64s(factor, other.im, im)];
        let re = simd.negate_mul_add_e_f64s(factor, other.re, re);
        [Self::new(simd, sum), Self::new(simd, [re, simd.negate_mul_add_e_f64s(factor, other.im, im)])]
    }

    /// [`Self::dft2`] with `factor other`, in six operations: the difference is twice `self` less the sum.
    #[inline(always)]
    fn dft2_twiddled(self, factor: Self, other: Self) -> [Self; 2] {
        let (Self { simd, re, im }, two) = (self, self.simd.splat_f64s(2.0));
        let sum = [
            simd.negate_mul_add_e_f64s(factor.im, other.im, simd.mul_add_e_f64s(factor.re, other.re, re)),
            simd.mul_add_e_f64s(factor.im, other.re, simd.mul_add_e_f64s(factor.re, other.im, im)),
        ];
        let re = simd.mul_add_e_f64s(two, re, simd.neg_f64s(sum[0]));
        [Self::new(simd, sum), Self::new(simd, [re, simd.mul_add_e_f64s(two, im, simd.neg_f64s(sum[1]))])]
    }
}

impl<S: Simd> Add for Split<S> {
    type Output = Self;

    #[inline(always)]
    fn add(self, other: Self) -> Self {
        Self::new(self.simd, [self.simd.add_f64s(self.re, other.re), self.simd.add_f64s(self.im, other.im)])
    }
}

impl<S: Simd> Sub for Split<S> {
    type Output = Self;

    #[inline(always)]
    fn sub(self, other: Self) -> Self {
        Self::new(self.simd, [self.simd.sub_f64s(self.re, other.re), self.simd.sub_f64s(self.im, other.im)])
    }
}

impl<S: Simd> Mul for Split<S> {
    type Output = Self;

    #[inline(always)]
    fn mul(self, other: Self) -> Self {
        let Self { simd, re, im } = self;
        let real = simd.negate_mul_add_e_f64s(im, other.im, simd.mul_f64s(re, other.re));
        Self::new(simd, [real, simd.mul_add_e_f64s(im, other.re, simd.mul_f64s(re, other.im))])
    }
}

/// The transform of four points, from those of its even and its odd points.
#[inline(always)]
fn join4<S: Simd>(even: [Split<S>; 2], odd: [Split<S>; 2]) -> [Split<S>; 4] {
    let ([x0, x2], [x1, x3]) = (even[0].dft2(odd[0]), even[1].dft2_turned(odd[1]));
    [x0, x1, x2, x3]
}

/// The same for eight points.
#[inline(always)]
pub(super) fn join8<S: Simd>(even: [Split<S>; 4], odd: [Split<S>; 4]) -> [Split<S>; POINTS] {
    let [x0, x4] = even[0].dft2(odd[0]);
    let [x1, x5] = even[1].dft2_scaled(FRAC_1_SQRT_2, odd[1].dft2_turned(odd[1])[0]);
    let [x2, x6] = even[2].dft2_turned(odd[2]);
    let [x7, x3] = even[3].dft2_scaled(FRAC_1_SQRT_2, odd[3].dft2_turned(odd[3])[1]);
    [x0, x1, x2, x3, x4, x5, x6, x7]
}

/// The transform of the `len` points `x(0)`, `x(1)` and so on, for a `len` of 1, 2, 4 or 8. Further results mean nothing.
#[inline(always)]
pub(super) fn dft<S: Simd>(len: usize, x: impl Fn(usize) -> Split<S>) -> [Split<S>; POINTS] {
    let mut result = [x(0); POINTS];
    match len {
        2 => [result[0], result[1]] = x(0).dft2(x(1)),
        4 => [result[0], result[1], result[2], result[3]] = join4(x(0).dft2(x(2)), x(1).dft2(x(3))),
        8 => result = join8(join4(x(0).dft2(x(4)), x(2).dft2(x(6))), join4(x(1).dft2(x(5)), x(3).dft2(x(7)))),
        _ => {}
    }
    result
}

/// The transform of four points, all but the first of which are multiplied by their factors `w` first.
#[inline(always)]
pub(super) fn twiddled_dft4<S: Simd>(w: [Split<S>; 3], x: [Split<S>; 4]) -> [Split<S>; 4] {
    join4(x[0].dft2_twiddled(w[1], x[2]), (w[0] * x[1]).dft2_twiddled(w[2], x[3]))
}

/// Aligns the stack of the function that it is inlined into. Otherwise, vectors that do not fit into the registers would lie across
/// cache lines there.
#[inline(always)]
pub(super) fn align_stack() {
    #[repr(align(64))]
    struct Line(#[expect(dead_code, reason = "only its place matters")] u8);
    std::hint::black_box(&mut Line(0));
}

/// Views numbers as vectors. Their count must be a multiple of the lanes.
#[inline(always)]
pub(super) fn pairs<S: Simd>(numbers: &[Complex64]) -> &[Pair<S>] {
    cast_slice(numbers)
}

/// The mutable form of [`pairs`].
#[inline(always)]
pub(super) fn pairs_mut<S: Simd>(numbers: &mut [Complex64]) -> &mut [Pair<S>] {
    cast_slice_mut(numbers)
}

/// Cuts a slice into `N` parts of `len` elements, in a way that lets the compiler see their length.
#[inline(always)]
pub(super) fn cut<T, const N: usize>(mut all: &mut [T], len: usize) -> [&mut [T]; N] {
    let mut parts: [&mut [T]; N] = std::array::from_fn(|_| Default::default());
    for part in &mut parts {
        (*part, all) = all.split_at_mut(len);
    }
    parts
}
