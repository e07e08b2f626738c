//! The ids of one table. Each row is stored once, under the id that its client was given; no id is
//! acknowledged twice; and an automatic id is above all that were acknowledged before its insert.

use super::{Verdict, once};
use crate::client::Outcome;
use crate::workload::Once;
use crate::workload::tickets::Ticket;
use std::collections::HashMap;

pub(crate) fn check(table: &str, tickets: &[Ticket], found: once::Found) -> Verdict {
    let tickets: Vec<_> = tickets.iter().filter(|ticket| ticket.table == table).collect();
    let rows: Vec<Once> = tickets.iter().map(|ticket| ticket.row.clone()).collect();
    let mut verdict = once::check("ids: unique, rising, and as acknowledged", &rows, found);
    let mut acknowledged: Vec<_> = rows.iter().filter(|row| row.verdict == Outcome::Ok).collect();
    acknowledged.sort_by_key(|row| row.ended_us);
    let mut owners = HashMap::new();
    // For each acknowledgement, the row with the highest id up to it.
    let mut highest: Vec<&Once> = Vec::new();
    for &row in &acknowledged {
        if let Some(other) = owners.insert(row.rowid, row) {
            verdict.violation(format!("id twice: {other:?} and {row:?}"));
        }
        highest.push(highest.last().copied().filter(|last| last.rowid > row.rowid).unwrap_or(row));
    }
    let mut previous_of_client: HashMap<u64, &Once> = HashMap::new();
    for Ticket { row, .. } in tickets.iter().filter(|ticket| !ticket.is_explicit) {
        if row.verdict != Outcome::Ok {
            continue;
        }
        let ended = acknowledged.partition_point(|other| other.ended_us < row.began_us);
        // The inserts of one transaction have the same times, but follow each other.
        let previous = previous_of_client.insert(row.client, row);
        let mut earlier = highest[..ended].last().copied().into_iter().chain(previous);
        if let Some(earlier) = earlier.find(|earlier| earlier.rowid > row.rowid) {
            verdict.violation(format!("id falls: {earlier:?}, then {row:?}"));
        }
    }
    verdict.note(format!("{table}: {} acknowledged", acknowledged.len()));
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An acknowledged insert.
    fn ticket(client: u64, id: i64, began_us: u64, ended_us: u64) -> Ticket {
        let (seq, verdict, rowid) = (id as u64, Outcome::Ok, Some(id));
        let row = Once { client, seq, verdict, keyed: false, rowid, tries: 1, began_us, ended_us };
        Ticket { table: "t", is_explicit: false, row }
    }

    /// The first words of each violation, if the tickets are stored under these ids.
    fn faults(tickets: &[Ticket], ids: &[i64]) -> Vec<String> {
        let stored = |(it, id): (&Ticket, &i64)| ((it.row.client, it.row.seq), vec![*id]);
        let verdict = check("t", tickets, tickets.iter().zip(ids).map(stored).collect());
        verdict.violations.iter().filter_map(|it| it.split(':').next()).map(String::from).collect()
    }

    #[test]
    fn gaps_and_any_order_of_overlapping_inserts_pass() {
        let tickets = [ticket(1, 7, 0, 5), ticket(2, 3, 5, 8), ticket(3, 20, 9, 10)];
        assert_eq!(faults(&tickets, &[7, 3, 20]), [""; 0]);
    }

    #[test]
    fn an_id_for_two_clients_is_found() {
        let mut tickets = [ticket(1, 7, 0, 5), ticket(2, 7, 0, 5)];
        assert_eq!(faults(&tickets, &[7]), ["acknowledged and lost", "id twice"]);
        tickets[1].row.verdict = Outcome::Fail("conflict".into());
        assert_eq!(faults(&tickets, &[7]), [""; 0]);
    }

    #[test]
    fn a_row_under_another_id_is_found() {
        assert_eq!(faults(&[ticket(1, 7, 0, 5)], &[8]), ["the answer said row 7, the row is 8"]);
    }

    #[test]
    fn a_falling_id_is_found_unless_the_client_chose_it() {
        let mut tickets = [ticket(1, 7, 0, 4), ticket(2, 2, 0, 5), ticket(3, 3, 6, 8)];
        assert_eq!(faults(&tickets, &[7, 2, 3]), ["id falls"]);
        tickets[2].is_explicit = true;
        assert_eq!(faults(&tickets, &[7, 2, 3]), [""; 0]);
        let one_transaction = [ticket(1, 7, 0, 5), ticket(1, 6, 0, 5)];
        assert_eq!(faults(&one_transaction, &[7, 6]), ["id falls"]);
    }
}
