//! What the database has before a dump is imported.

use crate::layout::TableColumn;
use crate::message::Message;
use crate::target::Database;
use ferrolite_sql::language::quote::{identifier, literal};
use std::collections::HashMap;

pub struct Existing {
    pub name: String,
    pub columns: Vec<TableColumn>,
    /// The positions of the columns that SQLite computes.
    pub generated: Vec<usize>,
    pub primary_key: Vec<String>,
    /// `sqlite_sequence` has its highest id.
    pub has_autoincrement: bool,
    pub has_rows: bool,
    /// For each column one of its times, `0` if it has numbers, or nothing.
    pub times: Vec<String>,
    /// The columns of each index, as in `"a", "b" DESC`.
    pub indexes: Vec<String>,
}

/// Tables, views and indexes, by their names in lower case.
pub struct Catalog(HashMap<String, Vec<String>>);

impl Catalog {
    pub fn read(database: &mut impl Database) -> Result<Catalog, Message> {
        let sql = "SELECT name, type, CAST(ifnull(sql, '') LIKE '%autoincrement%' AS TEXT) \
                   FROM sqlite_master WHERE type <> 'trigger'";
        let rows = database.query(sql)?.into_iter().filter(|row| row.len() == 3);
        Ok(Catalog(rows.map(|row| (row[0].to_ascii_lowercase(), row)).collect()))
    }

    pub fn names(&self) -> impl Iterator<Item = String> {
        self.0.keys().cloned()
    }

    pub fn table(
        &self,
        name: &str,
        gets_times: bool,
        database: &mut impl Database,
    ) -> Result<Option<Existing>, Message> {
        let Some(entry) = self.0.get(&name.to_ascii_lowercase()).filter(|it| it[1] != "index")
        else {
            return Ok(None);
        };
        let sql = format!(
            "SELECT name, upper(type), CAST(\"notnull\" AS TEXT), CAST(pk AS TEXT), \
             CAST(hidden AS TEXT) FROM pragma_table_xinfo({}) WHERE hidden <> 1",
            literal(&entry[0])
        );
        let any_row = format!("SELECT '' FROM {} LIMIT 1", identifier(&entry[0]));
        let indexes = format!(
            "SELECT (SELECT group_concat(printf('\"%w\"', name) || iif(desc, ' DESC', ''), ', ') \
             FROM pragma_index_xinfo(list.name) WHERE key) FROM pragma_index_list({}) AS list",
            literal(&entry[0])
        );
        let mut table = Existing {
            indexes: database.query(&indexes)?.concat(),
            has_rows: !database.query(&any_row)?.is_empty(),
            name: entry[0].clone(),
            columns: Vec::new(),
            times: Vec::new(),
            generated: Vec::new(),
            primary_key: Vec::new(),
            has_autoincrement: entry[2] == "1" && self.0.contains_key("sqlite_sequence"),
        };
        for mut row in database.query(&sql)?.into_iter().filter(|row| row.len() == 5) {
            let flags = row.split_off(3);
            if flags[0] != "0" {
                table.primary_key.push(row[0].clone());
            }
            if flags[1] != "0" {
                table.generated.push(table.columns.len());
            }
            table.columns.extend(TableColumn::from_row(row));
        }
        if table.has_rows && gets_times {
            let sample = |column: &TableColumn| {
                let (column, table) = (identifier(&column.name), identifier(&table.name));
                format!(
                    "ifnull((SELECT iif(typeof(v) = 'text', substr(v, 1, 40), '0') \
                     FROM (SELECT {column} AS v FROM {table} LIMIT 100) \
                     WHERE typeof(v) IN ('integer', 'real') OR typeof(v) = 'text' \
                     AND v GLOB '????-??-???[0-9][0-9]:*' AND v NOT GLOB '*[^ -~]*' \
                     ORDER BY length(v) DESC LIMIT 1), '')"
                )
            };
            let samples: Vec<String> = table.columns.iter().map(sample).collect();
            table.times = database.query(&format!("SELECT {}", samples.join(", ")))?.concat();
        }
        Ok(Some(table))
    }
}
