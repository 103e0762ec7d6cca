//! ior, mdtest, xhpl and OSU.

use super::rows_of;

#[test]
fn ior_has_a_row_for_each_access_in_old_and_new_tables() {
    let text = "\
access    bw(MiB/s)  IOPS       Latency(s)  block(KiB) xfer(KiB)  open(s)    wr/rd(s)   close(s)   total(s)   iter
------    ---------  ----       ----------  ---------- ---------  --------   --------   --------   --------   ----
write     812.50     3301.25    0.000300    1024.00    256.00     0.000110   0.001200   0.000020   0.001330   0
read      NaN        NaN        NaN         1024.00    256.00     NaN        NaN        NaN        NaN        0
remove    -          -          -           -          -          -          -          -          0.000400   0
Max Write: 812.50 MiB/sec (851.97 MB/sec)
Operation   Max(MiB)   Min(MiB)  Mean(MiB)     StdDev   Max(OPs)   Min(OPs)  Mean(OPs)     StdDev    Mean(s) Test#
write         812.50     812.50     812.50       0.00    3250.00    3250.00    3250.00       0.00    0.00133     0
access    bw(MiB/s)  block(KiB) xfer(KiB)  open(s)    wr/rd(s)   close(s)   total(s)   iter
read      4100       2097152    4.00       0.011000   2.50       1.25       2.75       0
write     70 1
read      invalid: 3 wrong   1
";
    let expected = [
        "write=812.5 write_iops=3301.25 write_latency=0.0003 xfer=256 write_total=0.00133",
        "xfer=256 read=NaN read_iops=NaN read_latency=NaN read_total=NaN",
        "xfer=4 read=4100 read_total=2.75",
        "write=write     70 1",
        "read=read      invalid: 3 wrong   1",
    ];
    assert_eq!(rows_of("ior", text), expected);
}

#[test]
fn mdtest_gives_the_mean_rates_of_the_phases_that_ran() {
    let text = "\
SUMMARY rate (in ops/sec): (of 2 iterations)
   Operation                     Max            Min           Mean        Std Dev
   ---------                     ---            ---           ----        -------
   File creation                300.000        100.000        200.000        141.421
   File stat                      0.000          0.000          0.000          0.000
   File read              invalid: 3 wrong
SUMMARY time (in ms/op): (of 2 iterations)
   Operation                     Max            Min           Mean        Std Dev
   File creation                 10.000          3.333          6.667          4.714
SUMMARY: (of 1 iterations)
   Operation         per Rank: Max   Min   Mean   per Iteration: Max   Min   Mean   Std Dev
   Tree removal      :         9.000 7.000 8.000                 6.000 4.000 5.000  1.000
   Tree removal      :          0.010 sec,        100.000 ops/sec
";
    let expected = ["file_creation=200 file_read=File read              invalid: 3 wrong", "tree_removal=5"];
    assert_eq!(rows_of("mdtest", text), expected);
}

#[test]
fn xhpl_has_no_figure_for_a_wrong_result() {
    let test = |verdict: &str| {
        format!(
            "T/V                N    NB     P     Q               Time                 Gflops\n\
             WR11C2R4        3000   192     1     2               0.50             3.6027e+01\n\
             ||Ax-b||_oo/(eps*(||A||_oo*||x||_oo+||b||_oo)*N)=   3.1e-03 ...... {verdict}\n"
        )
    };
    let head = "variant=WR11C2R4 n=3000 nb=192 p=1 q=2";
    let failed = "time=the residual check FAILED gflops=the residual check FAILED";
    assert_eq!(
        rows_of("xhpl", &(test("PASSED") + "WALL 1500 1500 192 192 1 2\n" + &test("FAILED"))),
        [format!("{head} time=0.5 gflops=36.027"), format!("{head} {failed}")]
    );
}

#[test]
fn osu_has_a_row_for_each_size_under_any_headings() {
    for (headings, line, expected) in [
        ("Size          Latency (us)", "8   1.25", "size=8 latency=1.25"),
        ("Size   MB/s   Messages/s", "1   2.50   2500000.00", "size=1 bandwidth=2.5 message_rate=2500000"),
        (
            "Avg Latency(us) Min Latency(us) Max Latency(us) Iterations",
            " 2.0 1.0 3.0 100",
            "latency=2 min=1 max=3",
        ),
        (
            "Size Overall(us) Compute(us) Pure Comm.(us) Overlap(%)",
            "4 9 5 4.5 11",
            "size=4 overall=9 compute=5 pure=4.5 overlap=11",
        ),
        ("Size Bandwidth (MB/s) P50 Tail BW(MB/s)", "2 7.5 8.5", "size=2 bandwidth=7.5"),
        ("Size Avg Latency(us) Validation", "8 1.25 Fail", "size=8 latency=8 1.25 Fail"),
        ("Size Latency (us)", "8 1.25 16", "size=8 latency=8 1.25 16"),
    ] {
        let text = format!("3 warnings\n# OSU MPI Test v7.4\n# Datatype: MPI_CHAR.\n# {headings}\n{line}\n");
        assert_eq!(rows_of("osu", &text), [expected], "{headings}");
    }
}
