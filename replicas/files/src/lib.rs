//! Reads and writes files of documents: tables as spreadsheets save them, and JSON in its usual layouts.
//!
//! [`read()`] passes over its input several times, in constant memory. The first passes recognize compression, encoding,
//! format and the types of columns. Only the last pass yields documents, so a doubtful file yields none. Plain JSON lines
//! are recognized by their first object, so they can come from a pipe that stays open.
//!
//! Knows nothing of HTTP, tokio or the terminal. Its messages name the options of the command `import`.

mod encoding;
mod error;
mod format;
mod input;
mod json;
pub mod limits;
mod number;
mod options;
mod read;
mod repeats;
mod scanner;
mod table;
#[cfg(test)]
mod tests;

pub use self::encoding::{Encoding, unicode_text};
pub use self::error::{Error, RecordError};
pub use self::input::Input;
pub use self::json::json_text;
pub use self::options::{ColumnType, DecimalMark, Format, Keys, Options, Separator, TableOptions};
#[doc(hidden)]
pub use self::read::read_into;
pub use self::read::{Document, Event, Record, Sink, read};
pub use self::repeats::{Repeat, RepeatFinder, Repeats};
pub use self::table::writer::CsvWriter;
#[doc(hidden)]
pub use self::table::{ExistingFields, spelling_among};
