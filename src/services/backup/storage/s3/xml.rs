//! Reads the simple XML of these services: elements without attributes, whose names are not nested
//! in themselves. A search is shorter than a parser's events, and it also finds the error code in a
//! body that was cut off.

use ferrolite_base::text::percent;

/// The text of the first element with this name.
pub fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    elements(xml, name).next()
}

/// The texts of all elements with this name.
pub fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let begin = format!("<{name}>");
    let end = format!("</{name}>");
    let mut rest = xml;
    std::iter::from_fn(move || {
        let (_, after) = rest.split_once(&begin)?;
        let (text, behind) = after.split_once(&end)?;
        rest = behind;
        Some(text)
    })
}

/// A text with an unknown escape stays as it is.
pub fn unescape(text: &str) -> String {
    quick_xml::escape::unescape(text).map_or_else(|_| text.to_owned(), String::from)
}

/// The key of an object in a list. `None`: it is no text.
pub fn key(text: &str, is_encoded: bool) -> Option<String> {
    let text = unescape(text);
    if !is_encoded {
        return Some(text);
    }
    let decoded = percent::decode(&text, true).ok()?;
    String::from_utf8(decoded.into_owned()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_found_and_decoded() {
        let xml = "<?xml?><R xmlns=\"x\"><C><Key>a+b%2Fc</Key></C><C><Key>&amp;lt;</Key></C></R>";
        let keys: Vec<_> = elements(xml, "C").filter_map(|found| element(found, "Key")).collect();
        assert_eq!(keys, ["a+b%2Fc", "&amp;lt;"]);
        assert_eq!(key(keys[0], true).as_deref(), Some("a b/c"));
        assert_eq!(key(keys[1], false).as_deref(), Some("&lt;"));
        assert_eq!(key("%", true), None);
        assert_eq!((element(xml, "None"), element("<a>", "a")), (None, None));
    }
}
