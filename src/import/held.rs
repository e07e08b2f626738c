//! A sample of what the columns of a table hold, so that a further file gives them no second form.

use ferrolite_sql::language::quote::identifier;

/// From each end of the table, so that a large one costs no more than a small one.
const ROWS_MAX: usize = 250;
const VALUES_MAX: usize = 10_000;
/// A longer text is no date and no number.
const TEXT_BYTES_MAX: usize = 48;

#[derive(Clone, Debug, Default)]
pub struct Held {
    /// Zero also if the user may not read the table.
    pub rows: u64,
    pub numbers: u64,
    pub texts: Vec<String>,
    /// BLOBs and long texts.
    pub others: u64,
}

impl Held {
    /// One for each of the names. `query` has the rights of the user, and gives `None` if it fails.
    pub fn read(
        table: &str,
        names: &[&str],
        mut query: impl FnMut(&str) -> Option<Vec<Vec<String>>>,
    ) -> Vec<Held> {
        let mut columns = vec![Held::default(); names.len()];
        let Some(limit) = VALUES_MAX.checked_div(names.len()) else { return columns };
        let limit = limit.min(ROWS_MAX);
        // Hexadecimal digits also carry a text that is not UTF-8.
        let described = names.iter().map(|name| {
            let name = identifier(name);
            format!(
                "iif(typeof({name}) = 'text' AND octet_length({name}) <= {TEXT_BYTES_MAX}, \
                 hex({name}), typeof({name}))"
            )
        });
        let select =
            format!("SELECT {} FROM {}", Vec::from_iter(described).join(", "), identifier(table));
        let mut rows = query(&format!("{select} LIMIT {limit}")).unwrap_or_default();
        if rows.len() == limit {
            // This fails for a table without rowids, whose first rows must do.
            let last = query(&format!("{select} ORDER BY _rowid_ DESC LIMIT {limit}"));
            rows.extend(last.unwrap_or_default());
        }
        for row in rows {
            columns.iter_mut().zip(row).for_each(|(column, value)| column.add(&value));
        }
        columns
    }

    fn add(&mut self, described: &str) {
        self.rows += 1;
        match (described, hex::decode(described)) {
            ("null", _) => {}
            ("integer" | "real", _) => self.numbers += 1,
            (_, Ok(text)) => self.texts.push(String::from_utf8_lossy(&text).into_owned()),
            (_, Err(_)) => self.others += 1,
        }
    }
}
