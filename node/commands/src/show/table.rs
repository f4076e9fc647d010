//! Formats tables.

use std::fmt::Write;

pub use self::Column::{Left, Right};

/// The alignment and the heading of a column.
pub enum Column {
    Left(&'static str),
    Right(&'static str),
}

/// Columns as wide as their widest cell, two spaces apart.
pub fn table<const N: usize>(columns: [Column; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let columns = columns.map(|column| match column {
        Left(head) => (head.to_owned(), false),
        Right(head) => (head.to_owned(), true),
    });
    aligned(&columns, &Vec::from_iter(rows))
}

/// The same for columns that are known only at run time. Each has its heading, and whether it stands right.
pub(super) fn aligned(columns: &[(String, bool)], rows: &[impl AsRef<[String]>]) -> String {
    let heads: Vec<_> = columns.iter().map(|(head, _)| head.clone()).collect();
    let rows: Vec<&[String]> = [&heads[..]].into_iter().chain(rows.iter().map(AsRef::as_ref)).collect();
    let width = |column: usize| rows.iter().filter_map(|row| Some(row.get(column)?.chars().count())).max();
    let widths: Vec<_> = (0..columns.len()).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for ((cell, (_, is_right)), &width) in row.iter().zip(columns).zip(&widths) {
            let _ =
                if *is_right { write!(line, "{cell:>width$}  ") } else { write!(line, "{cell:<width$}  ") };
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_numbers_stand_right() {
        let rows = [["lon-1", "12 ms", "me"], ["ny", "-", ""]].map(|row| row.map(str::to_owned));
        let text = table([Left("NODE"), Right("RTT"), Left("")], rows);
        assert_eq!(text, "NODE     RTT\nlon-1  12 ms  me\nny         -\n");
    }
}
