//! Words that usually name a column, and seldom are values. They show a header above other words.

use std::collections::HashSet;
use std::sync::LazyLock;

/// In lower case. A plural with `s` counts too.
const WORDS: &str = "\
    abbreviation account action address age alias amount answer artist attribute author birth \
    birthday body brand caption capital category city class code col color colour column comment \
    company contact content continent cost count country county created currency customer date \
    day definition department desc description detail director district domain e email employee \
    end event field file filename first firstname full fullname gender genre given group host \
    hostname id identifier isbn iso item job key keyword kind label lang language last lastname \
    level link location login mail manufacturer message model month name nickname no note \
    notes number order owner password path phone place position postal postcode price priority \
    product province publisher qty quantity query question reason region remark role sex size \
    sku slug source species sql start state statement status street subject summary supplier \
    surname symbol tag target team \
    telephone term text time title topic town translation type unit updated url user \
    username uuid value vendor version website word year zip \
    abteilung adresse anrede artikel bemerkung beschreibung bezeichnung datum farbe firma größe \
    kategorie kunde land menge nachname nummer ort plz preis produkt stadt straße telefon titel \
    typ vorname wert \
    catégorie client libellé nom pays prénom prix produit société titre ville \
    apellido categoría cidade ciudad descrição descripción dirección endereço estado nombre país \
    precio producto produto \
    città cognome descrizione indirizzo nome paese prodotto \
    achternaam adres naam omschrijving plaats voornaam woonplaats namn navn nimi stad \
    imię jméno kraj město miasto název nazwa nazwisko opis příjmení \
    адрес город имя название наименование описание страна товар фамилия \
    住所 名前 名称 商品 商品名 地址 城市 姓名 氏名 도시 이름 주소";

fn is_word(word: &str) -> bool {
    static KNOWN: LazyLock<HashSet<&str>> = LazyLock::new(|| WORDS.split(' ').collect());
    let word = word.to_lowercase();
    let singular = word.strip_suffix('s').filter(|it| it.len() > 1);
    KNOWN.contains(&*word) || singular.is_some_and(|it| KNOWN.contains(it))
}

/// Whether a text is like `City`, `First name`, `zipCode` or `warehouse_id`.
pub fn is_usual_name(text: &str) -> bool {
    const BYTES_MAX: usize = 40;
    if text.len() > BYTES_MAX || text.contains(|c: char| c.is_ascii_digit() || "@./".contains(c)) {
        return false;
    }
    let mut spaced = String::new();
    for c in text.chars() {
        if c.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(c);
    }
    let words: Vec<&str> =
        spaced.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).collect();
    match words[..] {
        [] => false,
        // These are parts of `e-mail` and `order no`, but alone a grade, an answer or a country.
        [word] if word.eq_ignore_ascii_case("e") || word.eq_ignore_ascii_case("no") => false,
        [.., last] if text.contains('_') => is_word(last),
        _ => words.iter().all(|word| is_word(word)),
    }
}
