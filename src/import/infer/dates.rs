//! Decides whether the dates of a column become ISO 8601, and in which order they are written. No
//! other column has a say, because files mix the orders.

use super::{Expected, Inference, Subject, is_version_name, unanimous};
use crate::column::Conversion;
use crate::column_stats::{ColumnStats, SPACE_BEFORE_TIME, T_BEFORE_TIME};
use crate::date::{self, Date, ORDERS, Order, Style};
use crate::message::{Message, Occurrences, counted, shown};
use crate::options::Named;

/// A short year is certain if it is this close to the years that the column holds.
const YEARS_APART_MAX: u32 = 2;
const KEEPS: &str = "stores the values as they are written";

fn fits(seen: &ColumnStats, order: Order) -> bool {
    seen.orders[order as usize].valid == seen.dates.count
}

/// The orders in which all dates exist.
fn orders(seen: &ColumnStats) -> Vec<Order> {
    let mut orders: Vec<Order> = ORDERS.into_iter().filter(|order| fits(seen, *order)).collect();
    // Nobody writes the month first with points.
    if seen.dates_with_points == seen.dates.count && orders.contains(&Order::Dmy) {
        orders.retain(|order| *order != Order::Mdy);
    }
    orders
}

/// One of the orders, if they all give the same days.
fn only_reading(seen: &ColumnStats, orders: &[Order]) -> Option<Order> {
    unanimous(orders.iter().map(|order| seen.orders[*order as usize].digest)).map(|_| orders[0])
}

/// The only order that puts short years among the years of the table, in only one century.
fn order_by_table(subject: &Subject, orders: &[Order]) -> Option<Order> {
    let years = subject.held_years?;
    let held = years.0.saturating_sub(YEARS_APART_MAX)..=years.1 + YEARS_APART_MAX;
    let is_near = |order: &&Order| {
        let (first, last) = subject.seen.orders[**order as usize].years;
        held.contains(&first)
            && held.contains(&last)
            && !held.contains(&(last - 100))
            && !held.contains(&(first + 100))
    };
    let near = Vec::from_iter(orders.iter().filter(is_near).copied());
    // Days near the table's years are more likely than short years that come first.
    only_reading(subject.seen, &near).filter(|order| *order != Order::Ymd || orders.len() == 1)
}

/// Whether the dates of the file are spelled like those of the table.
fn has_held_form(Subject { seen, held, .. }: &Subject) -> bool {
    let form = |it: &ColumnStats| {
        let gap = it.dates.sample.chars().find(|c| !c.is_alphanumeric());
        (gap, it.short_years.any(), it.iso_dates > 0)
    };
    form(seen) == form(held) && ORDERS.iter().any(|it| fits(seen, *it) && fits(held, *it))
}

/// A Julian day or a Unix time, unlike `20240131` and the count of days that Excel keeps.
fn is_sqlite_time(number: &Occurrences) -> bool {
    let digits = number.sample.bytes().take_while(u8::is_ascii_digit).count();
    digits != 5 && date::compact(&number.sample).is_none()
}

/// The date that shows best what is in doubt.
fn doubtful(seen: &ColumnStats) -> &Occurrences {
    let values = [&seen.ambiguous_dates, &seen.short_years, &seen.dates];
    values.into_iter().find(|value| value.any()).unwrap_or(&seen.first_iso)
}

fn iso(value: &Occurrences, style: Style) -> Option<String> {
    Date::parse(&value.sample)?.iso(style)
}

/// A question with a choice for each way to read the dates.
fn question(subject: &Subject, orders: &[Order], why: &str, may_keep: bool) -> Message {
    let seen = subject.seen;
    let value = doubtful(seen);
    let mut choices = Vec::new();
    for &order in orders {
        let (usual, old) = match order {
            Order::Dmy => ("reads the day first", "reads the day first, and years as 19xx"),
            Order::Mdy => ("reads the month first", "reads the month first, and years as 19xx"),
            Order::Ymd => ("reads the year first", "reads the year first, as 19xx"),
        };
        choices.push((Style::from(order), order.name().to_owned(), usual));
        if seen.short_years.any() && seen.orders[order as usize].years.1 >= 2000 {
            choices.push((Style { order, first_year: 1900 }, format!("{}1900", order.name()), old));
        }
    }
    let mut readings = Vec::new();
    for reading in choices.iter().filter_map(|choice| iso(value, choice.0)) {
        if !readings.contains(&reading) {
            readings.push(reading);
        }
    }
    if readings.is_empty() {
        readings.push("a date".to_owned());
    }
    readings.extend(may_keep.then(|| "a text".to_owned()));
    let mut question = subject.ask(value, &format!("may be {}{why}", readings.join(" or ")));
    for (_, name, effect) in choices {
        question = question.hint("dates", subject.only(&name), effect);
    }
    if may_keep { question.hint("dates", subject.only("keep"), KEEPS) } else { question }
}

impl Inference<'_> {
    /// `None`: it is no column of dates.
    pub(super) fn dates(&mut self, subject: &Subject) -> Option<Conversion> {
        let Subject { seen, expected, ref held, .. } = *subject;
        let dates = seen.dates.count + seen.iso_dates;
        let holds_iso = subject.holds_mostly(held.iso_dates);
        let wants_iso = holds_iso || expected == Expected::Dates && subject.held_values == 0;
        let is_named = subject.dates.is_some();
        let is_compact = is_named && date::compact(&seen.first_number.sample).is_some();
        let is_about_dates = match expected {
            _ if holds_iso || dates > 0 && is_named || is_compact => true,
            Expected::Numbers => false,
            Expected::Dates if wants_iso => {
                seen.numbers() < seen.values
                    || seen.values > 0 && !is_sqlite_time(&seen.first_number)
            }
            _ => dates > 0 && 2 * dates >= seen.values,
        };
        if !is_about_dates {
            return None;
        }
        let chosen = match subject.dates.or(self.options.dates.general()) {
            Some(None) => return Some(Conversion::Text),
            chosen => chosen.flatten(),
        };
        let orders = orders(seen);
        if !is_named && !wants_iso && self.stay_as_written(subject, chosen.is_some(), &orders) {
            return Some(Conversion::Text);
        }
        let style = self.style(subject, chosen, &orders, wants_iso);
        if dates < seen.values && (wants_iso || is_compact || seen.dates.any()) {
            // In a column that holds other texts too, they are no second form.
            let is_usual = holds_iso && held.texts.any() && seen.texts.count + dates == seen.values;
            self.check_others(
                subject,
                is_named || is_usual || chosen.is_some() && !wants_iso,
                style,
            );
        }
        let time_mark = match held.time_marks {
            T_BEFORE_TIME => Some(b'T'),
            SPACE_BEFORE_TIME => Some(b' '),
            _ => None,
        };
        // Among dates, `NA` is no value.
        let has_work = seen.dates.any()
            || is_compact
            || expected == Expected::Dates
            || seen.missing.any() && dates == seen.values && (wants_iso || !seen.strings.any())
            || time_mark.is_some() && seen.time_marks & !held.time_marks != 0;
        Some(if has_work { Conversion::Date { style, time_mark } } else { Conversion::Text })
    }

    /// For a column that does not call for ISO 8601. True also if the user is asked.
    fn stay_as_written(&mut self, subject: &Subject, has_order: bool, orders: &[Order]) -> bool {
        let Subject { seen, expected, ref held, .. } = *subject;
        let holds_dates = subject.holds_mostly(held.dates.count + held.iso_dates);
        let why = if expected == Expected::Open {
            let why = match () {
                () if has_order || !seen.dates.any() => return false,
                () if seen.strings.any() => "is a string",
                () if is_version_name(subject.name) => "stands in a column of codes",
                () => return false,
            };
            let mut note =
                subject.about(&seen.dates, &format!("{why}, and stays as it is written"));
            if let Some(order) = only_reading(seen, orders) {
                note = note.hint("dates", subject.only(order.name()), "converts the dates");
            }
            self.notes.push(note);
            return true;
        } else if holds_dates {
            if has_held_form(subject) && !has_order && expected != Expected::Dates {
                return true;
            }
            format!(", and the column holds dates like {}", shown(&held.dates.sample))
        } else if subject.holds_mostly(subject.held_numbers) {
            ", and the column holds numbers".to_owned()
        } else if has_order || !seen.dates.any() {
            return false;
        } else if subject.held_values > 0 {
            return true;
        } else {
            ", and the table does not show which the column expects".to_owned()
        };
        let orders = if seen.dates.any() { orders } else { &[] };
        self.notes.push(question(subject, orders, &why, true));
        true
    }

    /// How the dates are read. Asks if that is not certain.
    fn style(
        &mut self,
        subject: &Subject,
        chosen: Option<Style>,
        orders: &[Order],
        wants_iso: bool,
    ) -> Style {
        let seen = subject.seen;
        let certain = match chosen {
            _ if !seen.dates.any() => return chosen.unwrap_or(Order::Ymd.into()),
            Some(style) if fits(seen, style.order) => return style,
            Some(_) => None,
            _ if seen.short_years.any() => order_by_table(subject, orders),
            None => only_reading(seen, orders),
        };
        let note = match certain {
            Some(order) => {
                let stored = iso(doubtful(seen), order.into()).unwrap_or_default();
                let note = subject.about(doubtful(seen), &format!("is stored as {stored}"));
                note.changing().hint(
                    "dates",
                    subject.only("keep"),
                    "leaves dates as they are written",
                )
            }
            None if orders.is_empty() => {
                let text = "and other dates of the column have no order in common";
                subject.ask(&seen.dates, text).hint("dates", subject.only("keep"), KEEPS)
            }
            None if chosen.is_some() => {
                question(subject, orders, ", but the column does not fit the given order", true)
            }
            None => question(subject, orders, "", !wants_iso),
        };
        self.notes.push(note);
        certain.or(orders.first().copied()).unwrap_or(Order::Ymd).into()
    }

    /// Deals with the values that are no dates.
    fn check_others(&mut self, subject: &Subject, is_accepted: bool, style: Style) {
        let seen = subject.seen;
        let value = if seen.texts.any() { &seen.texts } else { &seen.first_number };
        let rows = counted(seen.values - seen.dates.count - seen.iso_dates, "row");
        if let Some(iso) = date::compact(&value.sample) {
            let is_read = is_accepted && subject.dates.is_some() && style.order == Order::Ymd;
            return self.notes.push(match is_read {
                true => {
                    let text = format!("is stored as {iso}. A number that is no such day stays");
                    subject.about(value, &text).changing()
                }
                false => (subject.ask(value, &format!("may be {iso} or a number")))
                    .hint("dates", subject.only("ymd"), "reads dates")
                    .hint("dates", subject.only("keep"), KEEPS),
            });
        }
        if is_accepted {
            let text = format!("is not a date, and stays as it is written ({rows})");
            return self.notes.push(subject.about(value, &text));
        }
        let text = format!("is not a date, so it may mean no value or be a text ({rows})");
        let mut question = subject.ask(value, &text);
        question = question.hint("null", subject.only(&value.sample), "makes it NULL");
        if seen.dates.any()
            && only_reading(seen, &orders(seen)).is_some()
            && !seen.short_years.any()
        {
            let order = subject.only(style.order.name());
            question = question.hint("dates", order, "keeps it, and converts the dates");
        }
        self.notes.push(question.hint("dates", subject.only("keep"), KEEPS));
    }
}
