//! `xhpl`'s output: settings, one block per test, and the totals. It matches HPL 2.3 line for line, because users' tools
//! parse it.

use std::fmt::{Display, Write as _};

use super::super::EPS;
use super::super::input::{HplInput, HplTest};
use crate::print::scientific;
use crate::result::Outcome;

const RULE: &str = "================================================================================\n";
const THIN_RULE: &str = "--------------------------------------------------------------------------------\n";
/// List values per line.
const PER_LINE: usize = 8;

/// Banner and settings.
#[must_use]
pub fn head(input: &HplInput) -> String {
    let (p, q): (Vec<_>, Vec<_>) = input.grids.iter().copied().unzip();
    let named =
        |numbers: &[usize], names: &[&'static str]| numbers.iter().map(|n| names[*n]).collect::<Vec<_>>();
    let facts = ["Left", "Crout", "Right"];
    let topologies = ["1ring", "1ringM", "2ring", "2ringM", "Blong", "BlongM"];
    let order = if input.column_major { "Column" } else { "Row" };
    let swap = match input.swap {
        0 => "Binary-exchange".to_owned(),
        1 => "Spread-roll (long)".to_owned(),
        _ => format!("Mix (threshold = {})", input.swap_threshold),
    };
    let form = |plain: bool| if plain { "no-transposed form" } else { "transposed form" };
    let mut text = format!(
        "{RULE}HPLinpack 2.3  --  High-Performance Linpack benchmark  --  trimtab-bench {}\n{RULE}\n\
         The following parameter values will be used:\n\n",
        env!("CARGO_PKG_VERSION")
    );
    for (name, values) in [
        ("N", list(&input.n)),
        ("NB", list(&input.nb)),
        ("PMAP", format!(" {order}-major process mapping")),
        ("P", list(&p)),
        ("Q", list(&q)),
        ("PFACT", list(&named(&input.pfacts, &facts))),
        ("NBMIN", list(&input.nbmins)),
        ("NDIV", list(&input.ndivs)),
        ("RFACT", list(&named(&input.rfacts, &facts))),
        ("BCAST", list(&named(&input.bcasts, &topologies))),
        ("DEPTH", list(&input.depths)),
        ("SWAP", format!(" {swap}")),
        ("L1", format!(" {}", form(input.l1_plain))),
        ("U", format!(" {}", form(input.u_plain))),
        ("EQUIL", format!(" {}", if input.equilibration { "yes" } else { "no" })),
        ("ALIGN", format!(" {} double precision words", input.alignment)),
    ] {
        let _ = writeln!(text, "{name:<7}:{values}");
    }
    text.push('\n');
    if checks(input) {
        let _ = writeln!(
            text,
            "{THIN_RULE}\n- The following scaled residual check will be computed:\n      \
             ||Ax-b||_oo / ( eps * ( || x ||_oo * || A ||_oo + || b ||_oo ) * N )\n\
             - The relative machine precision (eps) is taken to be      {:>21}\n\
             - Computational tests pass if scaled residuals are less than         {:>11.1}\n",
            scientific(EPS, 6),
            input.threshold
        );
    }
    text
}

/// Whether the original would check the residuals. Here they are checked in any case.
fn checks(input: &HplInput) -> bool {
    input.threshold > 0.0
}

/// Values in columns.
fn list<T: Display>(values: &[T]) -> String {
    let line = |values: &[T]| values.iter().fold(String::new(), |text, value| text + &format!("{value:>8} "));
    values.chunks(PER_LINE).map(line).collect::<Vec<_>>().join("\n        ")
}

/// The output of one test. A failed test has no figures.
#[must_use]
pub fn test(input: &HplInput, test: &HplTest, outcome: &Outcome) -> String {
    let figure = |metric| {
        outcome.rows.iter().find(|row| row.metric == metric).and_then(|row| row.value).unwrap_or(f64::NAN)
    };
    let HplTest { n, nb, p, q, depth, bcast, ndiv, nbmin, .. } = test;
    let order = if input.column_major { 'C' } else { 'R' };
    let fact = |number: usize| ['L', 'C', 'R'][number];
    let variant = format!("W{order}{depth}{bcast}{}{ndiv}{}{nbmin}", fact(test.rfact), fact(test.pfact));
    let fact = |name| outcome.facts.get(name).and_then(serde_json::Value::as_str).unwrap_or("-");
    let mut text = format!(
        "{RULE}T/V                N    NB     P     Q               Time                 Gflops\n{THIN_RULE}\
         {variant}{n:>12} {nb:>5} {p:>5} {q:>5} {:>18.2}    {:>19}\n\
         HPL_pdgesv() start time {}\n\nHPL_pdgesv() end time   {}\n\n",
        figure("time"),
        scientific(figure("gflops"), 4),
        fact("began"),
        fact("ended"),
    );
    if checks(input) {
        let residual = outcome.rows.iter().find_map(|row| row.residual).unwrap_or(f64::NAN);
        let verdict = if outcome.verified { "PASSED" } else { "FAILED" };
        text += &format!(
            "{THIN_RULE}||Ax-b||_oo/(eps*(||A||_oo*||x||_oo+||b||_oo)*N)= {:>16} ...... {verdict}\n",
            scientific(residual, 8)
        );
    }
    text
}

/// The closing totals. Tests without an outcome count as skipped.
#[must_use]
pub fn tail(input: &HplInput, outcomes: &[&Outcome]) -> String {
    let tests = input.tests().len();
    let passed = outcomes.iter().filter(|outcome| outcome.verified).count();
    let (failed, skipped) = (outcomes.len() - passed, tests - outcomes.len());
    let counts = match checks(input) {
        true => format!(
            "         {passed:>6} tests completed and passed residual checks,\n         \
             {failed:>6} tests completed and failed residual checks,\n"
        ),
        false => format!("         {passed:>6} tests completed without checking,\n"),
    };
    format!(
        "{RULE}\nFinished {tests:>6} tests with the following results:\n{counts}         \
         {skipped:>6} tests skipped because of illegal input values.\n{THIN_RULE}\nEnd of Tests.\n{RULE}"
    )
}

/// The complete output, for a run whose first items are the tests of `input`.
#[must_use]
pub fn whole(input: &HplInput, outcomes: &[&Outcome]) -> String {
    let tests = input.tests();
    let blocks = outcomes.iter().filter_map(|outcome| Some(test(input, tests.get(outcome.item)?, outcome)));
    head(input) + &blocks.collect::<String>() + &tail(input, outcomes)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{head, whole};
    use crate::kernel::{Facts, Variant};
    use crate::kernels::hpcc::input::parse_hpl;
    use crate::registry;
    use crate::result::{Outcome, Row};

    const INPUT: &str = "title\nauthor\nHPL.out\n6\n1\n46080 Ns\n1\n192 NBs\n0\n1\n16 Ps\n32 Qs\n16.0\n1\n2\n2\n4 8\n1\n2\n1\n1\n\
                         1\n1\n1\n1\n2\n64\n0\n0\n1\n8\n";

    fn outcome(item: usize, verified: bool) -> Outcome {
        let row = |metric: &str, value| Row {
            name: "hpl".to_owned(),
            variant: Variant::Mpi,
            params: Facts::new(),
            metric: metric.to_owned(),
            unit: String::new(),
            value: verified.then_some(value),
            ci95: None,
            samples: Vec::new(),
            verified,
            residual: Some(0.004_121_397_92),
        };
        Outcome {
            item,
            spec: registry::find("hpl").expect("registered").spec,
            variant: Variant::Mpi,
            rows: vec![row("gflops", 5052.3), row("time", 12.91)],
            facts: Facts::new(),
            detail: String::new(),
            verified,
            rendered: None,
        }
    }

    #[test]
    fn lines_stand_where_readers_of_hpl_look() {
        let input = parse_hpl(Path::new("HPL.dat"), INPUT, 512).expect("valid");
        assert!(
            head(&input)
                .contains("\nN      :   46080 \nNB     :     192 \nPMAP   : Row-major process mapping\n")
        );
        assert!(head(&input).contains("\nNBMIN  :       4        8 \n"));
        let text = whole(&input, &[&outcome(0, true), &outcome(1, false)]);
        for line in [
            "T/V                N    NB     P     Q               Time                 Gflops",
            "WR11C2R4       46080   192    16    32              12.91             5.0523e+03",
            "||Ax-b||_oo/(eps*(||A||_oo*||x||_oo+||b||_oo)*N)=   4.12139792e-03 ...... PASSED",
            "WR11C2R8       46080   192    16    32                NaN                    NaN",
            "||Ax-b||_oo/(eps*(||A||_oo*||x||_oo+||b||_oo)*N)=   4.12139792e-03 ...... FAILED",
            "Finished      2 tests with the following results:",
            "              1 tests completed and failed residual checks,",
            "End of Tests.",
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line}\n{text}");
        }
    }
}
