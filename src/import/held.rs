//! A sample of what the columns of a table hold, so that a further file gives them no second form.

use crate::literal::is_missing;
use ferrolite_sql::language::quote::identifier;

/// From each end of the table, so that a large one costs no more than a small one.
const ROWS_FIRST: usize = 20;
/// A column with fewer values in those rows gets a second look, at more rows.
const VALUES_MIN: usize = 20;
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
        let mut columns = Held::sample(table, names, ROWS_FIRST, &mut query);
        let (sparse, names): (Vec<&mut Held>, Vec<&str>) =
            columns.iter_mut().zip(names).filter(|(column, _)| column.is_sparse()).unzip();
        for (column, wider) in sparse.into_iter().zip(Held::sample(table, &names, ROWS_MAX, query))
        {
            if wider.rows > column.rows {
                *column = wider;
            }
        }
        columns
    }

    /// Whether the table may have further rows, and these have too few values.
    fn is_sparse(&self) -> bool {
        let texts = self.texts.iter().map(|it| it.trim());
        let texts = texts.filter(|it| !it.is_empty() && !is_missing(it)).count();
        self.rows >= ROWS_FIRST as u64
            && texts + ((self.numbers + self.others) as usize) < VALUES_MIN
    }

    fn sample(
        table: &str,
        names: &[&str],
        rows: usize,
        mut query: impl FnMut(&str) -> Option<Vec<Vec<String>>>,
    ) -> Vec<Held> {
        let mut columns = vec![Held::default(); names.len()];
        let Some(limit) = VALUES_MAX.checked_div(names.len()) else { return columns };
        let limit = limit.min(rows);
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
        let first = format!("{select} LIMIT {limit}");
        let both = format!(
            "SELECT * FROM ({first}) UNION ALL \
             SELECT * FROM ({select} ORDER BY _rowid_ DESC LIMIT {limit})"
        );
        // A table without rowids has no quick way to its end, so its first rows must do.
        for row in query(&both).or_else(|| query(&first)).unwrap_or_default() {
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
