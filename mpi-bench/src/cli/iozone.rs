//! The `iozone` subcommand. It runs without MPI: the processes of `-t` are threads.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::launch;
use super::option_table::{OptionSpec, OptionTable, Parsed, flag, rest, value, values};
use crate::error::{Error, Exit, Result};
use crate::io::clock::Clock;
use crate::io::iozone::children;
use crate::io::iozone::kernel::mixed;
use crate::io::iozone::ops::{Op, TESTS};
use crate::io::iozone::run::{Settings, TestFile};
use crate::io::iozone::sweep::{self, Range};
use crate::io::iozone::text::{self, Cell, LINES, ThroughputFormat, Totals, Unit};
use crate::io::scratch::require_space;
use crate::io::{head, in_use};
use crate::janitor::TempPath;
use crate::setup::parse_bytes;
use crate::{output, say};

/// iozone's options.
#[derive(Debug, Clone)]
pub(super) struct Iozone;

/// A parsed iozone command line.
pub(super) type IozoneArgs = Parsed<Iozone>;

impl OptionTable for Iozone {
    const OPTIONS: &'static [OptionSpec] = &[
        flag(Some('a'), "auto", "Automatic mode: file sizes 64k to 512m by records of 4k to 16m"),
        value(Some('b'), "worksheet", "FILE", "Write the figures as a worksheet, too"),
        flag(Some('c'), "close", "Include the close in the timing"),
        flag(Some('C'), "children", "Show what each process has moved (with -t)"),
        flag(Some('e'), "flush", "Include the sync in the timing"),
        flag(Some('E'), "extended", "Also tests 9 to 12"),
        value(Some('f'), "file", "FILE", "The file (default iozone.tmp)"),
        values(Some('F'), "files", "FILE", "A file for each process (with -t; default iozone.DUMMY.N)"),
        value(Some('g'), "file-max", "SIZE", "Largest file of -a"),
        value(Some('i'), "test", "N", "Test, 0 to 12; may be repeated (default 0 to 7)"),
        flag(Some('I'), "direct", "Direct I/O"),
        value(Some('j'), "stride", "RECORDS", "Stride of test 5 (default 17)"),
        value(Some('l'), "least", "N", "Throughput mode with so many processes, up to -u"),
        value(Some('L'), "line", "BYTES", "Line size of the processor's cache, for -p"),
        flag(Some('M'), "machine", "Show what uname says"),
        value(Some('n'), "file-min", "SIZE", "Smallest file of -a"),
        flag(Some('N'), "microseconds", "Microseconds an operation instead of kB/s"),
        flag(Some('o'), "sync", "Synchronous writes (O_SYNC)"),
        flag(Some('O'), "operations", "Operations a second instead of kB/s"),
        flag(Some('p'), "purge", "Before each test fill the processor's cache with something else"),
        value(Some('q'), "record-max", "SIZE", "Largest record of -a"),
        value(Some('r'), "record", "SIZE", "Record size; may be repeated (default 4k)"),
        flag(Some('R'), "report", "Spreadsheet blocks after the figures"),
        value(Some('s'), "size", "SIZE", "File size; may be repeated (default 512k)"),
        value(Some('S'), "cache", "KILOBYTES", "Size of the processor's cache, for -p"),
        value(
            Some('t'),
            "processes",
            "N",
            "Throughput mode: a file for each of N processes; may be repeated",
        ),
        flag(Some('T'), "threads", "Call them threads, which they are in any case"),
        value(Some('u'), "most", "N", "Throughput mode with up to so many processes, from -l or 1"),
        flag(Some('v'), "version", "Show the version"),
        flag(Some('w'), "keep", "Keep the files"),
        flag(Some('x'), "whole", "Every process moves its whole file, also when another is done"),
        value(Some('y'), "record-min", "SIZE", "Smallest record of -a"),
        flag(Some('z'), "all-records", "With -a also small records in large files"),
        flag(None, "+n", "Each test once, not twice"),
        value(None, "+p", "PERCENT", "Processes that read in test 8"),
        rest("rest"),
    ];
    const NOTE: &'static str = "Sizes are in kB, or take the suffixes k, m and g.";
}

/// Rewrites options like `-+n` as long options, since clap would split them into single letters.
pub(super) fn expand_args(mut args: Vec<OsString>) -> Vec<OsString> {
    if args.get(1).is_some_and(|command| command == "iozone") {
        for arg in &mut args[2..] {
            if let Some(option) = arg.to_str().and_then(|text| text.strip_prefix("-+")) {
                *arg = format!("--+{option}").into();
            }
        }
    }
    args
}

/// Undoes [`expand_args`] in a message.
pub(super) fn as_typed(message: &str) -> String {
    message.replace("--+", "-+")
}

/// Parses a size into bytes. Without a suffix it is in kB.
fn parse_size(text: &str) -> Option<u64> {
    let bare = text.bytes().all(|b| b.is_ascii_digit());
    parse_bytes(&if bare { format!("{text}k") } else { text.to_owned() })
}

fn size(args: &IozoneArgs, name: &str) -> Result<Option<u64>> {
    args.get(name, "kB above 0, or a size such as 64k, 8m or 1g", parse_size)
}

fn count(args: &IozoneArgs, name: &str) -> Result<Option<u64>> {
    args.get(name, "a number above 0", |text| text.parse().ok().filter(|n| *n > 0))
}

/// All values of an option that may be repeated.
fn list<V>(args: &IozoneArgs, letter: &str, name: &str, parse: fn(&str) -> Option<V>) -> Result<Vec<V>> {
    let wrong = |text| Error::Usage(format!("{letter} {text}: not understood"));
    args.all(name).map(|text| parse(text).ok_or_else(|| wrong(text))).collect()
}

/// The validated options.
struct Options {
    /// Tests selected with `-i`; `None` means the default set.
    tests: Option<Vec<usize>>,
    settings: Settings,
    unit: Unit,
    /// Process counts for throughput mode.
    counts: Vec<u64>,
    files: Vec<u64>,
    records: Vec<u64>,
    more: bool,
    retest: bool,
    keep: bool,
    /// CPU cache size and line size, if `-p` asks for a purge.
    purge: Option<(usize, usize)>,
}

/// The sizes to measure.
struct Sizes {
    /// File size and record size of each table row.
    pairs: Vec<(u64, u64)>,
    records: Vec<u64>,
}

impl Options {
    fn new(args: &IozoneArgs) -> Result<Self> {
        let test = |text: &str| text.parse().ok().filter(|n| *n < TESTS.len());
        let tests = Some(list(args, "-i", "test", test)?).filter(|tests| !tests.is_empty());
        let unit = match (args.is_set("operations")?, args.is_set("microseconds")?) {
            (false, false) => Unit::Kilobytes,
            (true, _) => Unit::Operations,
            (false, true) => Unit::Microseconds,
        };
        let counts = counts(args)?;
        if unit == Unit::Microseconds && !counts.is_empty() {
            return Err(Error::Usage("-N: not in throughput mode".to_owned()));
        }
        let cache = (count(args, "cache")?.unwrap_or(1024) << 10, count(args, "line")?.unwrap_or(32));
        let bytes = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        Ok(Self {
            settings: Settings {
                direct: args.is_set("direct")?,
                sync: args.is_set("sync")?,
                time_sync: args.is_set("flush")?,
                time_close: args.is_set("close")?,
                stride: count(args, "stride")?.unwrap_or(17),
                mix: mixed(None, 0, 1),
            },
            unit,
            counts,
            files: list(args, "-s", "size", parse_size)?,
            records: list(args, "-r", "record", parse_size)?,
            more: args.is_set("extended")?
                || tests.iter().flatten().any(|test| text::EXTENDED_TESTS.contains(test)),
            tests,
            retest: !args.is_set("+n")?,
            keep: args.is_set("keep")?,
            purge: args.is_set("purge")?.then_some((bytes(cache.0), bytes(cache.1))),
        })
    }

    /// Whether the test is selected, explicitly or by default.
    fn is_chosen(&self, test: usize, default: &dyn Fn(usize) -> bool) -> bool {
        self.tests.as_ref().map_or_else(|| default(test), |tests| tests.contains(&test))
    }

    /// Whether a test's `nth` measurement runs. `-+n` skips the second one, except in test 2, where it is random write,
    /// not a retest.
    fn runs(&self, test: usize, nth: usize, default: &dyn Fn(usize) -> bool) -> bool {
        self.is_chosen(test, default) && (self.retest || nth == 0 || test == 2)
    }

    fn sizes(&self, args: &IozoneArgs) -> Result<Sizes> {
        let default = Range::default();
        // Repeating -s or -r implies a sweep, like -a.
        let auto = args.is_set("auto")? || self.files.len() > 1 || self.records.len() > 1;
        let or = |name, default| Ok::<_, Error>(size(args, name)?.unwrap_or(default));
        let range = Range {
            file: (or("file-min", default.file.0)?, or("file-max", default.file.1)?),
            record: (or("record-min", default.record.0)?, or("record-max", default.record.1)?),
            all: args.is_set("all-records")?,
        };
        let given =
            |sizes: &[u64], default: u64| if sizes.is_empty() { vec![default] } else { sizes.to_vec() };
        let records = match (auto, self.records.is_empty()) {
            (true, true) => sweep::doubling(range.record).collect(),
            _ => given(&self.records, 4 << 10),
        };
        let files: Vec<u64> = match (auto, self.files.is_empty()) {
            (true, true) => sweep::doubling(range.file).collect(),
            _ => given(&self.files, 512 << 10),
        };
        let chosen = |file: u64, record: u64| match self.records.is_empty() {
            true => sweep::includes(file, record, range.all),
            false => record <= file,
        };
        let all = files.iter().flat_map(|&file| records.iter().map(move |&record| (file, record)));
        let pairs: Vec<_> = all.filter(|&(file, record)| chosen(file, record)).collect();
        match pairs.is_empty() {
            true => Err(Error::Usage("-r: no record is as small as the file".to_owned())),
            false => Ok(Sizes { pairs, records }),
        }
    }

    /// Whether test 0 runs, which recreates the file.
    fn recreates_file(&self) -> bool {
        self.tests.as_ref().is_none_or(|tests| tests.contains(&0))
    }

    /// Checks alignment, file types, other users and free space, and warns about files that will be deleted.
    fn check(&self, record: u64, bytes: u64, files: &[PathBuf]) -> Result<()> {
        if self.settings.direct && !record.is_multiple_of(512) {
            return Err(Error::Usage(format!(
                "-r {}k: direct I/O needs a multiple of 512 bytes",
                record >> 10
            )));
        }
        let writes = |test: &usize| TESTS.get(*test).is_some_and(|ops| ops.iter().any(Op::writes));
        for file in files {
            if self.tests.as_ref().is_none_or(|tests| tests.iter().any(writes)) {
                in_use::refuse(file)?;
            }
            match file.metadata() {
                Ok(there) if !there.is_file() => {
                    return Err(Error::Usage(format!("-f {}: is there and no plain file", file.display())));
                }
                Ok(_) if self.recreates_file() => {
                    say::warn(&format!("warning: {} exists already and will be deleted", file.display()));
                }
                _ => {}
            }
        }
        let dir = files.first().and_then(|file| file.parent()).filter(|dir| *dir != Path::new(""));
        require_space(dir.unwrap_or(Path::new(".")), bytes)
    }

    /// Sets up a test file and a guard that removes it. There is no guard with `-w`, or for an existing file that is not
    /// recreated.
    fn test_file(
        &self,
        file: &Path,
        sizes: (u64, u64),
        settings: Settings,
        nth: u64,
    ) -> Result<(TestFile, Option<TempPath>)> {
        let (bytes, record) = sizes;
        let is_made = self.recreates_file() || !file.exists();
        let temporary = (is_made && !self.keep).then(|| TempPath::file(file.to_path_buf()));
        // Round down to whole records, like the original.
        let sizes = (bytes / record * record, record);
        Ok((TestFile::new(file.to_path_buf(), sizes, settings, (1, nth))?, temporary))
    }

    fn purge(&self) {
        if let Some((bytes, line)) = self.purge {
            let mut waste = vec![0u8; bytes];
            waste.iter_mut().step_by(line).for_each(|byte| *byte = 1);
            std::hint::black_box(&waste);
        }
    }
}

/// Process counts for throughput mode; empty in table mode.
fn counts(args: &IozoneArgs) -> Result<Vec<u64>> {
    let number = |text: &str| text.parse().ok().filter(|n| *n > 0);
    Ok(match (count(args, "least")?, count(args, "most")?) {
        (None, None) => list(args, "-t", "processes", number)?,
        (least, most) => {
            let least = least.unwrap_or(1);
            (least..=most.unwrap_or(least).max(least)).collect()
        }
    })
}

/// Runs the subcommand.
///
/// # Errors
/// Invalid options or failed I/O. The caller prints them.
pub(super) fn run(args: &IozoneArgs) -> Result<Exit> {
    if args.is_set("version")? {
        say::out(&version_text());
        return Ok(Exit::Verified);
    }
    let options = Options::new(args)?;
    for word in args.all("rest") {
        say::warn(&format!("{word}: belongs to no option, ignored"));
    }
    launch::without_mpi("iozone", || {
        args.text("worksheet").map_or(Ok(()), |path| output::check(Path::new(path)))?;
        if options.counts.is_empty() { table(args, &options) } else { throughput(args, &options) }
    })
}

fn command() -> String {
    std::env::args().collect::<Vec<_>>().join(" ")
}

fn version_text() -> String {
    format!(
        "\tIozone: Performance Test of File I/O\n\t        Version $Revision: 3.489+trimtab-{} $\n\
         \t\tCompiled for 64 bit mode.\n\t\tBuild: {} \n\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::ARCH
    )
}

/// The banner: one line per option in command-line order, then the fixed settings.
fn banner(args: &IozoneArgs, options: &Options) -> Result<String> {
    let mut text = version_text() + &format!("\tRun began: {}\n\n", head::time());
    for (name, value) in args.given() {
        let kb = parse_size(value).unwrap_or(0) >> 10;
        let line = match name {
            "auto" => "Auto Mode".to_owned(),
            "close" => "Include close in write timing".to_owned(),
            "flush" => "Include fsync in write timing".to_owned(),
            "direct" => "O_DIRECT feature enabled".to_owned(),
            "size" => format!("File size set to {kb} kB"),
            "record" => format!("Record Size {kb} kB"),
            "machine" => format!("Machine = {}", head::machine(true)),
            "purge" => "Purge Mode On".to_owned(),
            "report" => "Excel chart generation enabled".to_owned(),
            "sync" => "SYNC Mode. ".to_owned(),
            "operations" => "OPS Mode. Output is in operations per second.".to_owned(),
            "microseconds" => "Microseconds/op Mode. Output is in microseconds per operation.".to_owned(),
            "keep" => "Setting no_unlink".to_owned(),
            "whole" => "Stonewall disabled".to_owned(),
            "+n" => "No retest option selected".to_owned(),
            "all-records" => "Cross over of record size disabled.".to_owned(),
            "file-min" => format!("Using minimum file size of {kb} kilobytes."),
            "file-max" => format!("Using maximum file size of {kb} kilobytes."),
            "record-min" => format!("Using Minimum Record Size {kb} kB"),
            "record-max" => format!("Using Maximum Record Size {kb} kB"),
            _ => continue,
        };
        text += &format!("\t{line}\n");
    }
    text += &format!("\tCommand line used: {}\n", command());
    if options.unit == Unit::Kilobytes {
        text += "\tOutput is in kBytes/sec\n";
    }
    Ok(text
        + &format!(
            "\tTime Resolution = 0.000001 seconds.\n\tProcessor cache size set to {} kBytes.\n\
             \tProcessor cache line size set to {} bytes.\n\tFile stride size set to {} * record size.\n",
            count(args, "cache")?.unwrap_or(1024),
            count(args, "line")?.unwrap_or(32),
            options.settings.stride
        ))
}

fn exit(wrong: u64) -> Exit {
    if wrong > 0 { Exit::VerificationFailed } else { Exit::Verified }
}

/// Runs table mode: one row per file and record size, one column per measurement, printed as results arrive.
fn table(args: &IozoneArgs, options: &Options) -> Result<Exit> {
    let Sizes { pairs, records } = options.sizes(args)?;
    let file = PathBuf::from(args.text("file").unwrap_or("iozone.tmp"));
    let (bytes, record) = (pairs.iter().map(|pair| pair.0).max(), records.iter().min());
    options.check(record.copied().unwrap_or(0), bytes.unwrap_or(0), std::slice::from_ref(&file))?;
    say::out(&(banner(args, options)? + &text::head(options.more)));
    let default =
        |test| text::TABLE_TESTS.contains(&test) || (options.more && text::EXTENDED_TESTS.contains(&test));
    let tests = TESTS.iter().enumerate().filter(|(test, _)| {
        text::TABLE_TESTS.contains(test) || (options.more && text::EXTENDED_TESTS.contains(test))
    });
    // Like the original, print 0 for a retest that -+n skips, because parsers count columns.
    let ops: Vec<(&'static Op, bool, bool)> = tests
        .flat_map(|(test, ops)| ops.iter().enumerate().map(move |(nth, op)| (test, nth, op)))
        .map(|(test, nth, op)| (op, options.is_chosen(test, &default), options.runs(test, nth, &default)))
        .collect();
    let (clock, mut cells, mut wrong) = (Clock::local(), Vec::new(), 0);
    for (bytes, record) in pairs {
        say::out(&format!("{:>16}{:>8}", bytes >> 10, record >> 10));
        let (mut test_file, _temporary) = options.test_file(&file, (bytes, record), options.settings, 0)?;
        for (column, (op, is_chosen, is_run)) in ops.iter().enumerate() {
            if !is_run {
                say::out(&text::cell(column, is_chosen.then_some(Ok(0.0))));
                cells.extend(is_chosen.then_some(Cell { op, file: bytes, record, figure: 0.0 }));
                continue;
            }
            options.purge();
            let span = test_file.measure(op, &clock, None)?;
            let figure = options.unit.figure(span.records, record, span.end - span.begin);
            let shown = if span.wrong > 0 { Err(span.wrong) } else { Ok(figure) };
            say::out(&text::cell(column, Some(shown)));
            wrong += span.wrong;
            if span.wrong == 0 {
                cells.push(Cell { op, file: bytes, record, figure });
            }
        }
        say::out("\n");
    }
    say::out("\niozone test complete.\n");
    if args.is_set("report")? || args.text("worksheet").is_some() {
        say::out(&text::report(&cells, &records));
    }
    worksheet(args, || text::worksheet(&command(), &cells, &records))?;
    Ok(exit(wrong))
}

fn worksheet(args: &IozoneArgs, sheet: impl FnOnce() -> Vec<u8>) -> Result<()> {
    let path = args.text("worksheet");
    path.map_or(Ok(()), |path| output::write_bytes(Path::new(path), &sheet()))
}

/// Runs throughput mode: one block of output per process count and measurement.
fn throughput(args: &IozoneArgs, options: &Options) -> Result<Exit> {
    let bytes = options.files.last().copied().unwrap_or(512 << 10);
    let record = options.records.last().copied().unwrap_or(4 << 10);
    if record > bytes {
        return Err(Error::Usage(format!("-r {}k: larger than the file, {}k", record >> 10, bytes >> 10)));
    }
    let most = options.counts.iter().max().copied().unwrap_or(1);
    let files = file_names(args, most)?;
    options.check(record, bytes.saturating_mul(most), &files)?;
    let child = if args.is_set("threads")? { "thread" } else { "process" };
    let style = ThroughputFormat { unit: options.unit, child, each: args.is_set("children")?, record };
    let mut text = banner(args, options)?;
    if args.text("least").or(args.text("most")).is_some() {
        text += &format!("\tMin process = {} \n\tMax process = {most} \n", options.counts[0]);
    }
    let plural = match (child, options.counts[0]) {
        (child, 1) => child.to_owned(),
        ("thread", _) => "threads".to_owned(),
        _ => "processes".to_owned(),
    };
    text += &format!("\tThroughput test with {} {plural}\n", options.counts[0]);
    let reads = args.get("+p", "a percentage", |text| text.parse().ok().filter(|n| *n <= 100))?;
    let mut seen: Totals = Vec::new();
    let (stonewall, mut wrong) = (!args.is_set("whole")?, 0);
    for &count in &options.counts {
        say::out(&text);
        say::out(&format!(
            "\tEach {child} writes a {} kByte file in {} kByte records\n",
            bytes >> 10,
            record >> 10
        ));
        let test_file = |(nth, file): (u64, &PathBuf)| {
            let settings = Settings { mix: mixed(reads, nth, count.max(2)), ..options.settings };
            options.test_file(file, (bytes, record), settings, nth)
        };
        let made = (0..count).zip(&files).map(test_file).collect::<Result<Vec<_>>>()?;
        let (mut test_files, _temporary): (Vec<TestFile>, Vec<_>) = made.into_iter().unzip();
        for line in LINES.iter().filter(|line| options.runs(line.test, line.op, &|_| true)) {
            options.purge();
            let together = children::measure(&mut test_files, line.op(), stonewall)?;
            let (text, sum) = text::throughput(line, &together, style);
            say::out(&text);
            wrong += together.spans.iter().map(|span| span.wrong).sum::<u64>();
            match seen.iter_mut().find(|(known, _)| std::ptr::eq(*known, line)) {
                Some((_, sums)) => sums.extend(sum),
                None => seen.push((line, sum.into_iter().collect())),
            }
        }
        "\n\n".clone_into(&mut text);
    }
    say::out("\n\n\n");
    if args.is_set("report")? || args.text("worksheet").is_some() {
        say::out(&(text::throughput_report(&seen, style)));
    }
    say::out("\niozone test complete.\n");
    worksheet(args, || text::throughput_worksheet(&command(), &seen, style))?;
    Ok(exit(wrong))
}

/// One file name per process.
fn file_names(args: &IozoneArgs, count: u64) -> Result<Vec<PathBuf>> {
    let named: Vec<PathBuf> = args.all("files").map(PathBuf::from).collect();
    if named.is_empty() {
        let stem =
            args.text("file").map_or_else(|| "iozone.DUMMY".to_owned(), |file| format!("{file}.DUMMY"));
        return Ok((0..count).map(|n| PathBuf::from(format!("{stem}.{n}"))).collect());
    }
    match (named.len() as u64).cmp(&count) {
        std::cmp::Ordering::Less => {
            Err(Error::Usage(format!("-F: {} files for {count} processes", named.len())))
        }
        _ => Ok(named),
    }
}
