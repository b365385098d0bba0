//! Aligned text tables that are easy to read and to parse with awk.
//!
//! Columns are two spaces apart, an empty cell is `-`, and lines have no trailing spaces. There are
//! no borders or colours.

use std::fmt;

use bytesize::ByteSize;
use comfy_table::{CellAlignment, presets};

use crate::text;

/// A text table under construction.
pub(super) struct Table<T = ()> {
    /// The item that each row describes, if the table is built by columns.
    items: Vec<T>,
    titles: Vec<String>,
    rows: Vec<Vec<String>>,
    indent: usize,
}

impl<T: Copy> Table<T> {
    /// Starts a table with one row for each item, and no columns.
    pub(super) fn of(items: impl IntoIterator<Item = T>) -> Self {
        let items = Vec::from_iter(items);
        Self {
            rows: vec![Vec::new(); items.len()],
            items,
            titles: Vec::new(),
            indent: 0,
        }
    }

    /// Adds a column. A title that starts with `>` aligns it to the right.
    pub(super) fn column<C: ToString>(mut self, title: &str, cell: impl Fn(T) -> C) -> Self {
        self.titles.push(title.into());
        for (row, item) in self.rows.iter_mut().zip(&self.items) {
            row.push(cell(*item).to_string());
        }
        self
    }

    /// Renders the table, or the line `none` if it has no rows.
    pub(super) fn or(&self, none: &str) -> String {
        match self.rows.is_empty() {
            true => format!("{none}\n"),
            false => self.to_string(),
        }
    }

    /// Indents each line of the table by `indent` spaces.
    pub(super) fn indented(self, indent: usize) -> Self {
        Self { indent, ..self }
    }
}

impl Table {
    /// Creates a table with the given column titles. A column is right-aligned if its title starts
    /// with `>`.
    pub(super) fn new(titles: &[&str]) -> Self {
        let titles = titles.iter().map(ToString::to_string).collect();
        Self {
            titles,
            ..Self::of([])
        }
    }

    /// Adds a row. Extra cells are dropped, and missing cells are empty.
    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells = cells.into_iter().take(self.titles.len());
        self.rows.push(cells.collect());
    }
}

impl<T> fmt::Display for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Replace line breaks in a cell, so that line-based tools such as awk see one line per row.
        let tidy = |cell: &String| match cell.is_empty() {
            true => "-".into(),
            false => text::one_line(&cell.replace(['\n', '\r'], " ")),
        };
        let names = self.titles.iter().map(|one| one.trim_start_matches('>'));
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_header(names);
        table.add_rows(self.rows.iter().map(|row| row.iter().map(tidy)));
        for (column, title) in table.column_iter_mut().zip(&self.titles) {
            column.set_padding((0, 2));
            if title.starts_with('>') {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        let indent = " ".repeat(self.indent);
        // Skip the blank header line of a table whose columns have no titles.
        for line in table.lines().skip_while(|line| line.trim().is_empty()) {
            writeln!(f, "{indent}{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Formats a size in binary units, such as `71.2 KiB`.
pub(super) fn size(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string()
}

/// Formats an optional value; `None` gives an empty string.
pub(super) fn optional(value: Option<impl fmt::Display>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Formats a fraction as a five-character percentage, such as `31.3`. Rounds halves up, as
/// riak_core does.
pub(super) fn percent(share: f64) -> String {
    format!("{:5.1}", (share * 1000.0).round() / 10.0)
}

/// Centres a title in a line of `=`, as riak_core does.
pub(super) fn banner(title: &str, width: usize) -> String {
    let sides = width.saturating_sub(title.chars().count() + 2);
    let left = sides / 2;
    format!(
        "{} {title} {}\n",
        "=".repeat(left),
        "=".repeat(sides - left)
    )
}

/// Joins items with commas.
pub(super) fn listed(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_columns_are_aligned_without_trailing_spaces() {
        let mut table = Table::new(&["NODE", ">OBJECTS", "STATE"]).indented(1);
        table.row(["a".into(), "12".into(), "ready".into()]);
        table.row(["a-long-näme".into(), "12345678".into(), String::new()]);
        table.row(["two\nlines".into()]);
        assert_eq!(
            table.to_string(),
            concat!(
                " NODE          OBJECTS  STATE\n",
                " a                  12  ready\n",
                " a-long-näme  12345678  -\n",
                " two lines\n",
            )
        );
    }

    #[test]
    fn table_without_column_titles_has_no_header_line() {
        let mut table = Table::new(&[">", ""]);
        table.row(["1".into(), "b".into()]);
        table.row(["10".into(), "c".into()]);
        assert_eq!(table.to_string(), " 1  b\n10  c\n");
    }

    #[test]
    fn section_headings_are_centred_as_in_riak_core_output() {
        let membership =
            "================================= Membership ==================================\n";
        assert_eq!(banner("Membership", 79), membership);
        assert_eq!(
            banner("Nodes", 79),
            "==================================== Nodes ====================================\n"
        );
        assert_eq!(
            banner("Ring", 79),
            "==================================== Ring =====================================\n"
        );
    }
}
