//! The file format: a sequence of MessagePack values, compressed with gzip.
//!
//! ```text
//! "trimtab-recording"  FORMAT  length Header  length Entry  length Entry ...  0
//! ```
//!
//! Structures are maps by field name. The daemon sends the same values uncompressed, and without the final 0.

use super::hide::Names;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use trimtab_tuner::engine::recording::Entry;

/// The format that this version writes, and the latest that it reads. Added fields do not change it.
pub const FORMAT: u32 = 1;
/// The first value: a MessagePack string of 17 bytes.
const MAGIC: &[u8] = b"\xb1trimtab-recording";
/// The first byte of a gzip file (RFC 1952).
const GZIP: u8 = 0x1f;
/// The size limit of one entry. The largest is the first state, with about 20 KiB for each guest.
const ENTRY_MAX: u64 = 256 << 20;
/// How deeply values may be nested; ours reach 12.
const DEPTH_MAX: usize = 32;

/// Where a recording comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    /// The version of trimtabd.
    pub version: String,
    /// The name of its host.
    pub host: String,
    /// Its `sensors.interval_ms`.
    pub interval_ms: u64,
    /// Whether names were replaced.
    pub is_anonymous: bool,
    /// The host's system, kernel, CPU model and versions.
    pub system: Vec<String>,
    /// What a checkup could not see, in sentences without names.
    pub unseen: Vec<String>,
}

/// Why a recording cannot be used. The texts follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// It is some other file.
    #[error("is not a recording of trimtabctl record")]
    Foreign,
    /// A later version has written it.
    #[error(
        "is a recording of format {0}, and this trimtabctl reads formats up to {FORMAT}: use a newer one"
    )]
    Later(u32),
    /// Its end is missing.
    #[error("is cut off after {0} ticks: it was not recorded or copied to its end")]
    Cut(u64),
    /// Its contents make no sense.
    #[error("is damaged after {0} ticks: {1}")]
    Damaged(u64, String),
    /// It has an entry that only the version that recorded it understands.
    #[error("was recorded by trimtabd {0}, and is not understood by trimtabctl {VERSION}: {1}")]
    OtherVersion(String, String),
    /// The other configuration does not fit the recorded one.
    #[error("cannot be replayed under that configuration:\n{0}")]
    Config(String),
    /// The system cannot read it.
    #[error("cannot be read: {0}")]
    Io(io::Error),
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A value behind its length.
pub fn frame(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let body = rmp_serde::to_vec_named(value).map_err(io::Error::other)?;
    Ok([rmp_serde::to_vec(&body.len()).map_err(io::Error::other)?, body].concat())
}

/// Everything before the first entry.
pub fn preamble(header: &Header) -> io::Result<Vec<u8>> {
    Ok([MAGIC, &rmp_serde::to_vec(&FORMAT).map_err(io::Error::other)?, &frame(header)?].concat())
}

/// Reads a recording entry by entry, compressed or not.
pub struct Reader<'a> {
    input: Box<dyn Read + 'a>,
    header: Header,
    ticks: u64,
    has_lost_state: bool,
}

/// The entries that hold the engine's inner state, whose types a later version may have changed.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Dispensable {
    State(IgnoredAny),
    Lessons(IgnoredAny),
}

impl<'a> Reader<'a> {
    /// Reads up to the first entry.
    pub fn new(input: impl Read + 'a) -> Result<Self, RecordingError> {
        let mut input = BufReader::new(input);
        let is_packed = input.fill_buf().map_err(RecordingError::Io)?.first() == Some(&GZIP);
        let input: Box<dyn Read> =
            if is_packed { Box::new(BufReader::new(MultiGzDecoder::new(input))) } else { Box::new(input) };
        let mut reader = Self { input, header: Header::default(), ticks: 0, has_lost_state: false };
        let mut magic = [0; MAGIC.len()];
        if reader.input.read_exact(&mut magic).is_err() || magic != MAGIC {
            return Err(RecordingError::Foreign);
        }
        match u32::try_from(reader.number()?) {
            Ok(FORMAT) => {}
            Ok(later @ 2..) => return Err(RecordingError::Later(later)),
            _ => return Err(RecordingError::Foreign),
        }
        let header = decode(&reader.body()?).map_err(|why| reader.damaged(why))?;
        Ok(Self { header, ..reader })
    }

    /// Where the recording comes from.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The number of ticks read so far.
    pub fn ticks(&self) -> u64 {
        self.ticks
    }

    /// Whether the recorded engine's memory was skipped, because another version has written it in another form.
    pub fn has_lost_state(&self) -> bool {
        self.has_lost_state
    }

    /// The next entry; `None` at the end of a whole recording.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, RecordingError> {
        loop {
            let body = self.body()?;
            if body.is_empty() {
                return self.end().map(|()| None);
            }
            match decode(&body) {
                Ok(entry) => {
                    self.ticks += u64::from(matches!(entry, Entry::Tick(_)));
                    return Ok(Some(entry));
                }
                Err(_) if decode::<Dispensable>(&body).is_ok() => self.has_lost_state = true,
                Err(why) if self.header.version != VERSION && decode::<IgnoredAny>(&body).is_ok() => {
                    return Err(RecordingError::OtherVersion(one_line(&self.header.version), why));
                }
                Err(why) => return Err(self.damaged(why)),
            }
        }
    }

    /// Reads on behind the last value, which is also when gzip compares its checksum.
    fn end(&mut self) -> Result<(), RecordingError> {
        match self.input.read(&mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(self.damaged("it goes on behind its end")),
            Err(error) => Err(self.unreadable(error)),
        }
    }

    /// The bytes behind the next length.
    fn body(&mut self) -> Result<Vec<u8>, RecordingError> {
        let length = self.number()?;
        if length > ENTRY_MAX {
            return Err(self.damaged(format!("an entry of {length} bytes, where {ENTRY_MAX} are the limit")));
        }
        let mut body = Vec::new();
        match self.input.by_ref().take(length).read_to_end(&mut body) {
            Ok(read) if read as u64 == length => Ok(body),
            Ok(_) => Err(RecordingError::Cut(self.ticks)),
            Err(error) => Err(self.unreadable(error)),
        }
    }

    fn number(&mut self) -> Result<u64, RecordingError> {
        use rmp_serde::decode::Error::{InvalidDataRead, InvalidMarkerRead};
        rmp_serde::from_read(&mut self.input).map_err(|error| match error {
            InvalidMarkerRead(error) | InvalidDataRead(error) => self.unreadable(error),
            _ => self.damaged("the length of an entry is missing"),
        })
    }

    fn unreadable(&self, error: io::Error) -> RecordingError {
        match error.kind() {
            ErrorKind::UnexpectedEof => RecordingError::Cut(self.ticks),
            ErrorKind::InvalidInput | ErrorKind::InvalidData => self.damaged(error.to_string()),
            _ => RecordingError::Io(error),
        }
    }

    /// An error at the present place. `why` may quote the file, so it is cut to one short line.
    pub(super) fn damaged(&self, why: impl AsRef<str>) -> RecordingError {
        RecordingError::Damaged(self.ticks, one_line(why.as_ref()))
    }
}

fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect()
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let mut decoder = rmp_serde::Deserializer::from_read_ref(body);
    decoder.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut decoder).map_err(|error| one_line(&error.to_string()))
}

/// Writes a recording.
pub struct Writer<W: Write> {
    output: GzEncoder<W>,
    /// The replacements, if names are hidden.
    names: Option<Names>,
}

impl<W: Write> Writer<W> {
    /// Writes up to the first entry. With `anonymize`, every name is replaced.
    pub fn new(output: W, header: &Header, anonymize: bool) -> io::Result<Self> {
        let mut output = GzEncoder::new(output, Compression::default());
        let hidden = Header { host: "host".to_owned(), is_anonymous: true, ..header.clone() };
        output.write_all(&preamble(if anonymize { &hidden } else { header })?)?;
        Ok(Self { output, names: anonymize.then(Names::default) })
    }

    /// Adds an entry.
    pub fn write(&mut self, entry: &Entry) -> io::Result<()> {
        let bytes = match &self.names {
            Some(names) => frame(&names.hidden(entry)),
            None => frame(entry),
        };
        self.output.write_all(&bytes?)
    }

    /// Marks the end, without which the recording counts as cut off.
    pub fn finish(mut self) -> io::Result<W> {
        self.output.write_all(&[0])?;
        self.output.finish()
    }
}
