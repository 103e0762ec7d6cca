//! Parses `HPL.dat` and `hpccinf.txt` like the original: a value is a word's leading number (`900Ns` is 900, `NBs` is
//! 0), and the rest of a line is a comment.

use std::path::{Path, PathBuf};

use super::THRESHOLD;
use crate::error::{Error, Result};

/// The original's limit on values per list.
const MAX_VALUES: usize = 20;
/// The most combinations of the lists' values. Each is a run of HPL.
const MAX_TESTS: usize = 100_000;

/// The content of `HPL.dat`, which is also the first part of `hpccinf.txt`.
#[derive(Debug, Clone, PartialEq)]
pub struct HplInput {
    /// Where `xhpl` writes.
    pub output: PathBuf,
    /// Problem sizes.
    pub n: Vec<usize>,
    /// Block sizes.
    pub nb: Vec<usize>,
    /// Ranks are placed column by column.
    pub column_major: bool,
    /// Process grids, P and Q.
    pub grids: Vec<(usize, usize)>,
    /// Residual threshold. At or below 0 the original skips the check.
    pub threshold: f64,
    /// Factorisation within a panel: 0 left-looking, 1 Crout, 2 right-looking.
    pub pfacts: Vec<usize>,
    /// Columns at which the recursion ends.
    pub nbmins: Vec<usize>,
    /// Number of subpanels per recursion step.
    pub ndivs: Vec<usize>,
    /// Recursive factorisations, numbered like `pfacts`.
    pub rfacts: Vec<usize>,
    /// Panel broadcasts, 0 to 5.
    pub bcasts: Vec<usize>,
    /// Look-ahead depths.
    pub depths: Vec<usize>,
    /// Row exchange: 0 binary, 1 spread and roll, 2 either, by the number of columns in `swap_threshold`.
    pub swap: usize,
    /// See `swap`.
    pub swap_threshold: usize,
    /// L1 is not transposed.
    pub l1_plain: bool,
    /// U is not transposed.
    pub u_plain: bool,
    /// Equilibration.
    pub equilibration: bool,
    /// Alignment in doubles.
    pub alignment: usize,
}

/// One run of HPL: a combination of the values in the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HplTest {
    /// Process rows.
    pub p: usize,
    /// Process columns.
    pub q: usize,
    /// Problem size.
    pub n: usize,
    /// Block size.
    pub nb: usize,
    /// Look-ahead.
    pub depth: usize,
    /// Panel broadcast.
    pub bcast: usize,
    /// See [`HplInput::rfacts`].
    pub rfact: usize,
    /// See [`HplInput::pfacts`].
    pub pfact: usize,
    /// See [`HplInput::nbmins`].
    pub nbmin: usize,
    /// See [`HplInput::ndivs`].
    pub ndiv: usize,
}

/// The content of `hpccinf.txt`.
#[derive(Debug, Clone, PartialEq)]
pub struct HpccInput {
    /// HPL's part.
    pub hpl: HplInput,
    /// PTRANS sizes: those of the file that use enough memory, then half of each N.
    pub ptrans_n: Vec<usize>,
    /// PTRANS blocks: those of the file, then HPL's.
    pub ptrans_nb: Vec<usize>,
}

impl HpccInput {
    /// Bytes per process of HPL's largest matrix on its smallest grid. All other kernels are sized from it.
    #[must_use]
    pub fn bytes_per_process(&self) -> u64 {
        let n = self.hpl.n.iter().copied().max().unwrap_or(0) as u64;
        let procs = self.hpl.grids.iter().map(|(p, q)| (p * q) as u64).min().unwrap_or(1);
        n.saturating_mul(n).saturating_mul(8) / procs.max(1)
    }
}

impl HplInput {
    /// Every combination, in the original's order.
    #[must_use]
    pub fn tests(&self) -> Vec<HplTest> {
        let tests = cross(vec![HplTest::default()], &self.grids, |test, (p, q)| (test.p, test.q) = (p, q));
        let tests = cross(tests, &self.n, |test, n| test.n = n);
        let tests = cross(tests, &self.nb, |test, nb| test.nb = nb);
        let tests = cross(tests, &self.depths, |test, depth| test.depth = depth);
        let tests = cross(tests, &self.bcasts, |test, bcast| test.bcast = bcast);
        let tests = cross(tests, &self.rfacts, |test, rfact| test.rfact = rfact);
        let tests = cross(tests, &self.pfacts, |test, pfact| test.pfact = pfact);
        let tests = cross(tests, &self.nbmins, |test, nbmin| test.nbmin = nbmin);
        cross(tests, &self.ndivs, |test, ndiv| test.ndiv = ndiv)
    }
}

/// The cross product of `tests` and `values`, with `values` varying fastest.
fn cross<T: Copy>(tests: Vec<HplTest>, values: &[T], set: fn(&mut HplTest, T)) -> Vec<HplTest> {
    let with = |test: HplTest, value: T| {
        let mut test = test;
        set(&mut test, value);
        test
    };
    tests.into_iter().flat_map(|test| values.iter().map(move |value| with(test, *value))).collect()
}

/// The lines still to be read.
struct Lines<'a> {
    path: &'a Path,
    lines: std::iter::Enumerate<std::str::Lines<'a>>,
    /// Combinations of the lists so far.
    tests: usize,
}

impl<'a> Lines<'a> {
    fn new(path: &'a Path, text: &'a str) -> Self {
        Self { path, lines: text.lines().enumerate(), tests: 1 }
    }

    fn error(&self, line: usize, why: String) -> Error {
        Error::Input { path: self.path.to_path_buf(), line, why }
    }

    fn next(&mut self, what: &str) -> Result<(usize, &'a str)> {
        let next = self.lines.next().map(|(at, line)| (at + 1, line));
        next.ok_or_else(|| self.error(0, format!("the file ends before {what}")))
    }

    /// The values of the next line, each at least `least`.
    fn values(&mut self, count: usize, what: &str, least: usize) -> Result<(usize, Vec<usize>)> {
        let (at, line) = self.next(what)?;
        let values: Vec<usize> = line.split_whitespace().take(count).map(leading_number).collect();
        if values.len() < count || values.iter().any(|value| *value < least) {
            return Err(self.error(at, format!("expected {count} numbers from {least}: {what}")));
        }
        Ok((at, values))
    }

    /// Reads a line with a count, then a line with that many values.
    fn list(&mut self, what: &str, least: usize) -> Result<(usize, Vec<usize>)> {
        let (at, count) = self.values(1, &format!("number of {what}"), 0)?;
        self.tests = self.tests.saturating_mul(count[0]);
        match count[0] {
            count @ 1..=MAX_VALUES if self.tests > MAX_TESTS => {
                Err(self
                    .error(at, format!("{count} {what}: with the lists above, more than {MAX_TESTS} tests")))
            }
            count @ 1..=MAX_VALUES => self.values(count, what, least),
            count => Err(self.error(at, format!("{count} {what}: expected 1 to {MAX_VALUES}"))),
        }
    }

    /// The first word of the next line; settings at the file's end may be missing.
    fn word(&mut self) -> Option<&'a str> {
        self.lines.next()?.1.split_whitespace().next()
    }

    /// Reads a number from the next line; `usual` if it is missing.
    fn setting(&mut self, usual: usize) -> usize {
        self.word().map_or(usual, leading_number)
    }
}

/// Like C's `atoi`, but unsigned.
fn leading_number(word: &str) -> usize {
    let end = word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len());
    word[..end].parse().unwrap_or(0)
}

/// Parses the HPL section of either file, for `ranks` ranks.
fn hpl(lines: &mut Lines<'_>, ranks: usize) -> Result<HplInput> {
    lines.next("the title")?;
    lines.next("the author")?;
    let file = lines.next("the output file's name")?.1.split_whitespace().next().unwrap_or("HPL.out");
    let output = match lines.values(1, "output device (6 stdout, 7 stderr, else the file)", 0)?.1[0] {
        6 => "/dev/stdout",
        7 => "/dev/stderr",
        _ => file,
    };
    let (_, n) = lines.list("problem sizes (N)", 1)?;
    let (_, nb) = lines.list("block sizes (NB)", 1)?;
    let column_major = lines.values(1, "process mapping (0 row, 1 column)", 0)?.1[0] == 1;
    let (at, p) = lines.list("process grids, P of each", 1)?;
    let (_, q) = lines.values(p.len(), "Q of each process grid", 1)?;
    let grids: Vec<(usize, usize)> = p.into_iter().zip(q).collect();
    if let Some((p, q)) = grids.iter().find(|(p, q)| p.saturating_mul(*q) > ranks) {
        let processes = p.saturating_mul(*q);
        let why = format!("P x Q = {p} x {q} needs {processes} processes, there are {ranks} ranks");
        return Err(lines.error(at, why));
    }
    let threshold = lines.word().map_or(THRESHOLD, leading_decimal);
    // Out-of-range values fall back to the same default as in the original.
    let known = |values: Vec<usize>, most: usize, other: usize| {
        values.into_iter().map(|value| if value <= most { value } else { other }).collect()
    };
    Ok(HplInput {
        output: output.into(),
        n,
        nb,
        column_major,
        grids,
        threshold,
        pfacts: known(lines.list("panel factorisations (PFACT)", 0)?.1, 2, 2),
        nbmins: lines.list("stopping criteria (NBMIN)", 1)?.1,
        ndivs: lines.list("panels in recursion (NDIV)", 2)?.1,
        rfacts: known(lines.list("recursive factorisations (RFACT)", 0)?.1, 2, 2),
        bcasts: known(lines.list("broadcasts (BCAST)", 0)?.1, 5, 1),
        depths: lines.list("look-ahead depths (DEPTH)", 0)?.1,
        swap: Some(lines.setting(2)).filter(|swap| *swap <= 2).unwrap_or(1),
        swap_threshold: lines.setting(64),
        l1_plain: lines.setting(0) == 1,
        u_plain: lines.setting(0) == 1,
        equilibration: lines.setting(1) != 0,
        alignment: Some(lines.setting(8)).filter(|doubles| *doubles > 0).unwrap_or(4),
    })
}

/// As C's `atof`, without infinities.
fn leading_decimal(word: &str) -> f64 {
    let number = |end: &usize| word.get(..*end)?.parse().ok().filter(|value: &f64| value.is_finite());
    // No double needs more characters, and each length is parsed anew.
    (0..=word.len().min(400)).rev().find_map(|end| number(&end)).unwrap_or(0.0)
}

/// Parses `HPL.dat` for `ranks` ranks; `path` is for error messages.
///
/// # Errors
/// A line is missing or has no such value; a grid needs more ranks.
pub fn parse_hpl(path: &Path, text: &str, ranks: usize) -> Result<HplInput> {
    hpl(&mut Lines::new(path, text), ranks)
}

/// Parses `hpccinf.txt` for `ranks` ranks; `path` is for error messages.
///
/// # Errors
/// As [`parse_hpl`].
pub fn parse(path: &Path, text: &str, ranks: usize) -> Result<HpccInput> {
    let mut lines = Lines::new(path, text);
    let hpl = hpl(&mut lines, ranks)?;
    // The separator.
    lines.lines.next();
    let largest = hpl.n.iter().copied().max().unwrap_or(0) as f64;
    let enough = |n: &usize| *n as f64 >= 0.9486 * largest * 0.5;
    let mut ptrans_n: Vec<usize> = optional(&mut lines, "PTRANS sizes")?.into_iter().filter(enough).collect();
    ptrans_n.extend(hpl.n.iter().map(|n| n / 2));
    let mut ptrans_nb = optional(&mut lines, "PTRANS block sizes")?;
    ptrans_nb.extend(&hpl.nb);
    Ok(HpccInput { hpl, ptrans_n, ptrans_nb })
}

/// Reads a trailing list that may be empty or, in a plain HPL.dat, missing.
fn optional(lines: &mut Lines<'_>, what: &str) -> Result<Vec<usize>> {
    let Some((at, line)) = lines.lines.next() else { return Ok(Vec::new()) };
    match line.split_whitespace().next().map_or(0, leading_number) {
        0 => {
            lines.lines.next();
            Ok(Vec::new())
        }
        count @ 1..=MAX_VALUES => Ok(lines.values(count, what, 1)?.1),
        count => Err(lines.error(at + 1, format!("{count} {what}: expected 0 to {MAX_VALUES}"))),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{HpccInput, HplInput, parse};

    const TEXT: &str = "HPLinpack benchmark input file
Innovative Computing Laboratory, University of Tennessee
HPL.out      output file name (if any)
8            device out (6=stdout,7=stderr,file)
2            # of problems sizes (N)
1000 800     Ns
1            # of NBs
80           NBs
0            PMAP process mapping (0=Row-,1=Column-major)
1            # of process grids (P x Q)
2            Ps
2            Qs
16.0         threshold
1            # of panel fact
2            PFACTs (0=left, 1=Crout, 2=Right)
1            # of recursive stopping criterium
4            NBMINs (>= 1)
1            # of panels in recursion
2            NDIVs
1            # of recursive panel fact.
1            RFACTs (0=left, 1=Crout, 2=Right)
1            # of broadcast
1            BCASTs (0=1rg,1=1rM,2=2rg,3=2rM,4=Lng,5=LnM)
1            # of lookahead depth
1            DEPTHs (>=0)
2            SWAP (0=bin-exch,1=long,2=mix)
64           swapping threshold
0            L1 in (0=transposed,1=no-transposed) form
0            U  in (0=transposed,1=no-transposed) form
1            Equilibration (0=no,1=yes)
8            memory alignment in double (> 0)
##### This line (no. 32) is ignored (it serves as a separator). ######
3                      		Number of additional problem sizes for PTRANS
1200 100 300        	values of N
1                       	number of additional blocking sizes for PTRANS
40 9 8       	values of NB
";

    fn parsed(text: &str, ranks: usize) -> HpccInput {
        parse(Path::new("hpccinf.txt"), text, ranks).expect("valid")
    }

    #[test]
    fn the_example_file() {
        let input = parsed(TEXT, 4);
        let expected = HplInput {
            output: "HPL.out".into(),
            n: vec![1000, 800],
            nb: vec![80],
            column_major: false,
            grids: vec![(2, 2)],
            threshold: 16.0,
            pfacts: vec![2],
            nbmins: vec![4],
            ndivs: vec![2],
            rfacts: vec![1],
            bcasts: vec![1],
            depths: vec![1],
            swap: 2,
            swap_threshold: 64,
            l1_plain: false,
            u_plain: false,
            equilibration: true,
            alignment: 8,
        };
        assert_eq!(input.hpl, expected);
        assert_eq!((&input.ptrans_n[..], &input.ptrans_nb[..]), (&[1200, 500, 400][..], &[40, 80][..]));
        assert_eq!(input.bytes_per_process(), 2_000_000);
    }

    #[test]
    fn values_are_read_as_the_original_reads_them() {
        let text = TEXT.replace("1000 800     Ns", "\t900Ns 80,x").replace("1            BCASTs", "7 BCASTs");
        let input = parsed(&text.replace("16.0 ", "1.0e-2thr ").replace("2            PFACTs", "9"), 4).hpl;
        assert_eq!((&input.n[..], input.bcasts[0], input.pfacts[0]), (&[900, 80][..], 1, 2));
        assert_eq!(input.threshold, 0.01);
    }

    #[test]
    fn every_combination_in_the_order_of_the_original() {
        let text = TEXT.replace("1            # of panel fact\n2 ", "2 #\n0 2 ");
        let tests = parsed(&text.replace("1            # of broadcast\n1 ", "2 #\n0 3 "), 6).hpl.tests();
        let seen: Vec<_> = tests.iter().map(|test| (test.n, test.bcast, test.pfact)).collect();
        let of = |n| [(n, 0, 0), (n, 0, 2), (n, 3, 0), (n, 3, 2)];
        assert_eq!(seen, [of(1000), of(800)].concat());
    }

    #[test]
    fn errors_name_the_line() {
        let message = |text: &str, ranks| {
            parse(Path::new("hpccinf.txt"), text, ranks).expect_err("invalid").to_string()
        };
        assert!(
            message(TEXT, 3).contains("hpccinf.txt:11: P x Q = 2 x 2 needs 4 processes"),
            "{}",
            message(TEXT, 3)
        );
        for wrong in ["1000 x ", "1000 Ns ", "1000 0 "] {
            assert!(message(&TEXT.replace("1000 800 ", wrong), 4).contains("hpccinf.txt:6:"), "{wrong}");
        }
        assert!(message(&TEXT.replace("2            # of problems", "21 #"), 4).contains("hpccinf.txt:5:"));
        assert!(message(&TEXT[..300], 4).contains("ends before"));
        let ptrans = TEXT.replace("\n3      ", "\n21 ").replace("1200 100 300", &"900 ".repeat(21));
        assert!(message(&ptrans, 4).contains(":33: 21 PTRANS sizes"));
        let full = format!("20\n{}\n", "2 ".repeat(20));
        let all = format!("\n\nout\n6\n{full}{full}0\n{full}{}16.0\n{}", &full[3..], full.repeat(6));
        assert!(
            message(&all, 4).contains(":14: 20 panel factorisations (PFACT): with the lists above, more")
        );
    }
}
