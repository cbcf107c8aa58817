use std::io::Cursor;

use ::values::signature::{Member, Structure, TimeKind};
use proptest::prelude::*;

use super::columns::Exported;
use super::convert::{Converter, Declared};
use super::draft::Draft;
use super::formulas::Guards;
use super::records::{Item, Record, Records};
use super::shape::Shape;
use super::table::{Apostrophes, Dialect};
use super::times::Calendar;
use super::{Fault, KEY, ROW_BYTES_MAX, canonical, csv, is_same_name};

fn dialect() -> Dialect {
    Dialect { key_column: KEY.to_owned(), key_option: "--key-column", ..Dialect::default() }
}

/// Its rows, without titles and repeated headers.
fn read_as(bytes: impl Into<Vec<u8>>, dialect: &Dialect) -> Result<Vec<Record>, Fault> {
    let items = Records::open(Cursor::new(bytes.into()), dialect)?.collect::<Result<Vec<_>, _>>()?;
    Ok(items
        .into_iter()
        .filter_map(|item| if let Item::Row(row) = item { Some(row) } else { None })
        .collect())
}

fn read(bytes: impl Into<Vec<u8>>) -> Result<Vec<Record>, Fault> {
    read_as(bytes, &dialect())
}

/// The key and the name of each row.
fn names(bytes: impl Into<Vec<u8>>) -> Vec<[String; 2]> {
    let cells =
        |mut record: Record| [KEY, "name"].map(|name| record.take(name).unwrap().cell.text().to_owned());
    read(bytes).unwrap().into_iter().map(cells).collect()
}

fn place_of_fault(bytes: impl Into<Vec<u8>>) -> (u64, Option<String>) {
    let Fault { line, column, .. } = read(bytes).unwrap_err();
    (line, column)
}

fn customer() -> Shape {
    let member = |name: &str, of| Member { names: vec![name.to_owned()], of, is_required: false };
    let structure = Structure::Struct(vec![
        member("zip", Structure::Text),
        member("units", Structure::Integer { min: 0, max: u64::MAX.into() }),
        member("total", Structure::Decimal),
        member("since", Structure::Time(TimeKind::SystemTime)),
        member("tags", Structure::List(Box::new(Structure::Any))),
    ]);
    Shape::new(structure, &[])
}

/// The JSON of the first row, or the column of its first fault.
fn converted(file: &str) -> Result<String, String> {
    let mut record = read(file).unwrap().remove(0);
    record.take(KEY);
    let mut converter = Converter::new(Declared::default(), !file.contains(';'));
    let value = converter.record(&record, &customer());
    value.map(|draft| draft.into_tree().to_string()).map_err(|faults| faults[0].column.clone().unwrap())
}

#[test]
fn a_table_is_the_same_however_it_was_saved() {
    let plain = "key,name\na,Zoë\nb,\"x\ny\"\n";
    let utf_16 =
        |unit: fn(u16) -> [u8; 2]| Vec::from_iter(format!("\u{feff}{plain}").encode_utf16().flat_map(unit));
    let texts = [
        plain.to_owned(),
        format!("\u{feff}{plain}"),
        "key,name\r\na,Zoë\r\nb,\"x\ny\"\r\n".to_owned(),
        "key,name\ra,Zoë\rb,\"x\ny\"\r".to_owned(),
        plain.replace(',', ";"),
        plain.replace(',', "\t"),
        plain.trim_end().to_owned(),
        plain.replace("key,name", "Key , NAME"),
        format!("Customers, as of May\n\n{plain},\n\n"),
        format!("sep=;\n{}", plain.replace(',', ";")),
        plain.replace("b,", "key,name\nb,"),
        "\u{feff}{\"key\":\"a\",\"name\":\"Zoë\"}\r\n\r\n{\"Name\":\"x\\ny\",\"key\":\"b\"}".to_owned(),
    ];
    for file in
        texts.map(String::into_bytes).into_iter().chain([utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)])
    {
        assert_eq!(
            names(file.clone()),
            [["a", "Zoë"], ["b", "x\ny"]],
            "{:?}",
            String::from_utf8_lossy(&file)
        );
    }
}

#[test]
fn a_broken_row_is_named_by_line_and_column() {
    let in_name = |line| (line, Some("name".to_owned()));
    assert_eq!(place_of_fault("key,name\na,\"two\nlines\"\n\nb,\"open\nc,d\n"), in_name(5));
    assert_eq!(place_of_fault("key,name\na,\"say \"hi\"\"\n"), in_name(2));
    assert_eq!(place_of_fault("key,name\na\n"), in_name(2));
    assert_eq!(place_of_fault("key, name\na, \"Green tea\"\n"), in_name(2));
    assert_eq!(place_of_fault(&b"key,name\na,Zo\xeb\n"[..]), in_name(2));
    assert_eq!(place_of_fault("key,name,name\n"), in_name(1));
    assert_eq!(place_of_fault("key,name\na,Smith, Jo\n"), (2, Some("3".to_owned())));
    assert_eq!(place_of_fault("{\"key\":\"a\"}\n{\"key\":\n"), (2, None));
}

#[test]
fn a_row_without_an_end_is_not_read_to_its_end() {
    for start in ["key,name\na,\"", "{\"key\":\""] {
        let endless = std::io::Read::chain(start.as_bytes(), std::io::repeat(b'x'));
        let fault = Records::open(endless, &dialect()).unwrap().next().unwrap().unwrap_err();
        assert!(fault.reason.contains(&ROW_BYTES_MAX.to_string()), "{fault:?}");
    }
}

#[test]
fn the_type_of_a_field_decides_how_its_cell_is_read() {
    let json = converted("key,zip,units,total\na,007,18446744073709551615,0.10\n").unwrap();
    assert_eq!(json, r#"{"zip":"007","units":18446744073709551615,"total":"0.10"}"#);
    assert_eq!(converted("key;total\na;1.234,50\n").unwrap(), r#"{"total":"1234.50"}"#);
}

#[test]
fn a_cell_with_two_meanings_or_lost_digits_is_rejected() {
    let cells = [
        ("total", "1,23457E+11"),
        ("zip", "1,23457E+17"),
        ("total", "1.234"),
        ("units", "1.8E+19"),
        ("since", "01/02/2026"),
        ("since", "2026-01-02 10:00"),
    ];
    for (column, cell) in cells {
        assert_eq!(converted(&format!("key;{column}\na;{cell}\n")), Err(column.to_owned()), "{cell}");
    }
}

#[test]
fn a_line_break_in_quotes_is_data_and_counts_as_a_line() {
    for end in ["\n", "\r\n", "\r"] {
        let file = format!("key,name,номер{end}a,\"1\r\n2\r3\n\",{end}b,x,{end}");
        assert_eq!(names(file.clone()), [["a", "1\r\n2\r3\n"], ["b", "x"]]);
        assert_eq!(read(file).unwrap()[1].line, 6, "{end:?}");
    }
}

#[test]
fn a_file_that_is_no_text_says_how_to_save_it() {
    let wide = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let half_a_pair = [wide("\u{feff}key,name\na,"), vec![0x3d, 0xd8], wide("b\n")].concat();
    for file in [wide("key,name\na,b\n"), wide("{\"key\":1}"), half_a_pair] {
        assert!(read(file).unwrap_err().reason.ends_with("save the file as UTF-8"));
    }
}

#[test]
fn only_what_joins_words_may_differ_in_a_name() {
    assert!(is_same_name("Past due", "PastDue") && is_same_name(" line-1 ", "LINE_1"));
    for (one, other) in [("B-", "B"), ("-A", "A"), ("_id", "id"), ("1-2", "12")] {
        assert!(!is_same_name(one, other), "{one}");
    }
}

#[test]
fn an_apostrophe_before_a_formula_is_kept_or_removed_only_as_declared() {
    let name = |mark: &str, apostrophes| {
        let rows = read_as(format!("{mark}key,name\na,\"'=1;'=2\"\n"), &Dialect { apostrophes, ..dialect() });
        rows.map_or_else(|fault| fault.reason, |rows| rows[0].columns[1].cell.text().to_owned())
    };
    assert!(name("", Apostrophes::Unknown).contains("--verbatim"));
    assert_eq!(name("", Apostrophes::Text), "'=1;'=2");
    assert_eq!(name("\u{feff}", Apostrophes::Guards(Guards::Marked)), "=1;=2");
    assert!(name("", Apostrophes::Guards(Guards::Marked)).contains("--spreadsheet=leading"));
    assert_eq!(name("", Apostrophes::Guards(Guards::Leading)), "=1;'=2");
    assert_eq!(name("", Apostrophes::Guards(Guards::All)), "=1;=2");
}

/// The JSON of each row, or the first fault of the file.
fn all_converted(file: &str, decimal_mark: Option<char>) -> Result<Vec<String>, Fault> {
    let calendar = Calendar { order: None, zone: Some(jiff::tz::TimeZone::UTC) };
    let mut converter = Converter::new(Declared { calendar, decimal_mark, ..Declared::default() }, true);
    let mut rows = Vec::new();
    for mut record in read(file)? {
        record.take(KEY);
        rows.push(
            converter
                .record(&record, &customer())
                .map_err(|mut faults| faults.remove(0))?
                .into_tree()
                .to_string(),
        );
    }
    converter.doubt().map_or(Ok(rows), Err)
}

#[test]
fn the_decimal_mark_holds_for_the_strings_of_json_and_not_for_its_numbers() {
    let file = "{\"key\":1,\"units\":\"1.000\",\"total\":\"1.000\"}\n{\"key\":2,\"total\":1.000}";
    assert_eq!(
        all_converted(file, Some(',')).unwrap(),
        [r#"{"units":1000,"total":"1000"}"#, r#"{"total":"1.000"}"#]
    );
}

#[test]
fn a_file_with_two_decimal_marks_or_two_orders_of_dates_is_rejected() {
    for (file, line, words) in [
        ("{\"key\":1,\"total\":\"1.000\"}\n{\"key\":2,\"total\":\"1,5\"}", 1, "--decimal-mark"),
        ("key;total\na;1,234.50\nb;1,23\n", 2, "--decimal-mark"),
        ("key,since\na,13/01/2026\nb,14/01/2026\nc,01/13/2026\n", 4, "another order than line 2"),
    ] {
        let fault = all_converted(file, None).unwrap_err();
        assert!(fault.line == line && fault.reason.contains(words), "{fault:?}");
    }
}

#[test]
fn the_text_format_of_postgresql_is_rejected() {
    assert!(read("key\tname\na\tx\\ny\n").unwrap_err().reason.contains("format csv"));
    assert_eq!(names("key\tname\na\t\"x\\ny\"\n"), [["a", r"x\ny"]]);
    let dialect = Dialect { nulls: vec![r"\N".to_owned()], ..dialect() };
    let fault = Records::open(&b"key\tname\n"[..], &dialect).err().unwrap();
    assert!(fault.reason.contains("format csv"));
}

#[test]
fn cells_are_trimmed_only_if_a_space_follows_each_delimiter_of_the_header() {
    assert_eq!(names("key,name \na, x \n"), [["a", " x "]]);
    assert_eq!(names("key, name\na, x \n"), [["a", "x"]]);
}

#[test]
fn only_equal_rows_have_the_same_canonical_form() {
    let form = |file: &str| {
        let mut record = read(file).unwrap().remove(0);
        record.take(KEY);
        let value = Converter::new(Declared::default(), true).record(&record, &customer());
        canonical::value(value.map(Draft::into_tree).unwrap(), &customer().structure)
    };
    let first = form("key,zip,total\na,1.0,10.50\n");
    for total in ["10.5", "010.5000", "\"1.05E+1\""] {
        assert_eq!(form(&format!("Total,key,zip\n{total},a,1.0\n")), first);
    }
    for row in ["1,10.50", "1.0,105", "1.0,1.05", "1.0,-10.5", "1.0,100.5"] {
        assert_ne!(form(&format!("key,zip,total\na,{row}\n")), first);
    }
}

proptest! {
    #[test]
    fn every_text_survives_csv(text in "['=+@\"\r\n\t,; a1é-]{0,6}") {
        let mut file = "key,name\n\"a\",".to_owned();
        csv::write_cell(&Exported::Text(text.clone()), true, &mut file);
        let rows = read_as(file, &Dialect { apostrophes: Apostrophes::Guards(Guards::All), ..dialect() }).unwrap();
        prop_assert_eq!(rows[0].columns[1].cell.text(), text);
    }

    #[test]
    fn no_file_causes_a_panic(
        start in "(key,zip,units,total,since,tags\na,|key;since\na;|key;total\na;|\\{\"key\":1,\"tags\":|)",
        text in "[\"\r\n,;:/.+eTZ\\[\\]{} 0-9é-]{0,40}",
        bytes in prop::collection::vec(any::<u8>(), 0..3),
    ) {
        for mut record in read([start.as_bytes(), text.as_bytes(), &bytes].concat()).unwrap_or_default() {
            record.take(KEY);
            let _any_outcome = Converter::new(Declared::default(), true).record(&record, &customer());
        }
    }
}
