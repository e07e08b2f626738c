//! Joins the pages of a bucket's list, and jumps over the objects of others.

use super::{Entry, Error};

/// Where a list goes on after a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Onward {
    NextPage,
    /// No wanted name is this one, or sorts before it.
    After(String),
    End,
}

/// Takes the last name of a page, which may be that of a folder.
pub type Skip = fn(&str) -> Onward;

#[derive(Default)]
pub(super) struct Page {
    pub entries: Vec<Entry>,
    pub folders: Vec<String>,
    /// `None`: it is the last page.
    pub token: Option<String>,
}

/// `fetch` takes the token of the page before, and the name after which the list begins.
pub(super) fn join(
    mut skip: Option<Skip>,
    mut fetch: impl FnMut(Option<&str>, Option<&str>) -> Result<Page, Error>,
) -> Result<Vec<Entry>, Error> {
    let mut all = Vec::new();
    let (mut token, mut after) = (None::<String>, None::<String>);
    loop {
        let mut page = fetch(token.as_deref(), after.as_deref())?;
        let last = page.entries.iter().map(|it| &it.name).chain(&page.folders).max();
        // A service that ignores the beginning would be asked for the same page for ever.
        skip.take_if(|_| last.is_some() && last <= after.as_ref());
        let onward = skip.zip(last).map_or(Onward::NextPage, |(skip, last)| skip(last));
        all.append(&mut page.entries);
        match (page.token, onward) {
            (None, _) | (_, Onward::End) => break,
            (_, Onward::After(name)) => (token, after) = (None, Some(name)),
            (next, Onward::NextPage) => token = next,
        }
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all.dedup_by(|a, b| a.name == b.name);
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    #[test]
    fn a_list_jumps_where_the_service_permits_it_and_is_whole_otherwise() {
        let listed = |can_jump: bool| {
            let skip = |last: &str| match last {
                "a" => Onward::After("cc".into()),
                "d" => Onward::End,
                _ => Onward::NextPage,
            };
            let fetch = |token: Option<&str>, after: Option<&str>| {
                let from = token.or(after.filter(|_| can_jump));
                let name = ["a", "b", "c", "d", "e"].into_iter().find(|it| Some(*it) > from);
                let entries = Vec::from_iter(name.map(|it| Entry::new(it, 1, UNIX_EPOCH)));
                Ok(Page { entries, token: name.map(Into::into), ..Page::default() })
            };
            String::from_iter(join(Some(skip), fetch).unwrap().into_iter().map(|it| it.name))
        };
        assert_eq!([listed(true), listed(false)], ["ad", "abcde"]);
    }
}
