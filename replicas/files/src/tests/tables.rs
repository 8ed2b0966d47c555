//! Tables as spreadsheets save them.

use super::*;

fn with(table: TableOptions) -> Options {
    Options { table, ..generated() }
}

#[test]
fn each_form_of_a_table_gives_the_same_documents() {
    for file in [
        "id,town,n\nx,Münster,1\ny,Oslo,2",
        "sep=,\nid,town,n\nx,Münster,1\ny,Oslo,2\n\x1a",
        "\"id\",\"town\",\"n\"\n\"x\",\"Münster\",\"1\"\n\"y\",\"Oslo\",\"2\"\n",
        "id, town, n\nx, \"Münster\", 1\ny, Oslo, 2\n",
        ",,,,\n,id,town ,,n\n,x,Münster,,1\n  \n,y,Oslo,,2\n,,,,\n",
        "id,town,n\nx,Münster,1,\ny,Oslo,2,\n",
        "Towns\nid,town,n\nx,Münster,1\ny,Oslo,2\n",
        "Towns,,\n,,\nid,town,n\nx,Münster,1\ny,Oslo,2\n",
        "From,2026-01-01\nTo,2026-02-01\nBy,Ann\nSorted by,id\n\nid,town,n\nx,Münster,1\ny,Oslo,2\n",
        "id,town,n\nx,Münster,1\n\u{feff}id,town,n\ny,Oslo,2\n",
        "id,town,n\nx,Münster,1\ny,Oslo,2\nTotal,,3\n",
        "id,town,n\nx,Münster,1\n,Subtotal,1\ny,Oslo,2\n,Oslo total,2\n,Grand total:,3\n",
    ] {
        for (separator, end) in [(",", "\n"), (";", "\r\n"), ("\t", "\r"), ("|", "\n")] {
            let file = file.replace(',', separator).replace('\n', end);
            assert_eq!(check(&file, &by("id"), &two()).keys(), ["x", "y"]);
            check(&file, &generated(), &two());
        }
    }
}

#[test]
fn cells_and_columns_are_kept_whole() {
    let expected = json!([{"id": "01", "a": "b,\r\n\"c\""}, {"id": "2", "a": "3\" nail "}, {"id": "3", "a": "'t"}]);
    check("id,a\n01,\"b,\r\n\"\"c\"\"\"\n2,3\" nail \n3,'t", &by("id"), &expected);
    check("id\ta\nx\t\"Big\" box", &by("id"), &json!([{"id": "x", "a": "\"Big\" box"}]));
    check(",a,a,a_2\n0,1,2,3", &generated(), &json!([{"column_1": 0, "a": 1, "a_2_": 2, "a_2": 3}]));
    check("id\nx\ny", &by("id"), &json!([{"id": "x"}, {"id": "y"}]));
    assert_eq!(imported("firm,n\nBP,1\nEni,2\nTotal,7\nShell,3", &by("firm")).keys(), ["BP", "Eni", "Total", "Shell"]);
}

#[test]
fn damaged_rows_are_named() {
    let by_id = by("id");
    check_refused(
        "id,a\r\nx,\"1\r\n\"\r\ny,b,c",
        &by_id,
        "line 4: the row has 3 columns, but the header has 2",
        &["x"],
    );
    check_refused("id,a,b\nx,1,\ny,1,5,\nz,2,", &by_id, "line 3: the row has 4 columns", &["x", "z"]);
    check_refused("id,a,b\nx,1,2\ny,5", &by_id, "line 3: the row has 2 columns", &["x"]);
    check_refused("id,a\n,1\nx,2", &by_id, "line 2: the key in the column \"id\" is empty", &["x"]);
    for rest in ["z,c", "z,\"c\""] {
        for rows in [1, 500] {
            let file = format!("id,a\n{}y,\"b\n{rest}", "x,a\n".repeat(rows));
            check_refused(file, &generated(), &format!("line {}: a cell begins with a quote", rows + 2), &[]);
        }
    }
}

#[test]
fn a_doubtful_table_needs_an_option() {
    let none = TableOptions::default;
    let skipping = |line| TableOptions { skipped_lines: vec![line], ..none() };
    for (file, message, table, documents) in [
        ("x,1\ny,2", "--columns", TableOptions { columns: vec!["a".into(), "b".into()], ..none() }, 2),
        ("a,2025\ny,2", "--header-line", TableOptions { header_line: Some(1), ..none() }, 1),
        ("By,Ann\n\na,b\ny,2", "--header-line", TableOptions { header_line: Some(3), ..none() }, 1),
        ("a;b,c\nx;1,5", "--separator", TableOptions { separator: ";".parse().ok(), ..none() }, 1),
        ("a,b\nx,1\ny,2\nTotal,9", "--all-rows", TableOptions { all_rows: true, ..none() }, 3),
        ("a,b\nx,1\ny,2\n,3", "line 4 looks like a totals row", skipping(4), 2),
        ("a,b\nx,1\n\nFrom the till,", "line 4 looks like a footnote", skipping(4), 1),
        ("a,b\nkg,m\n1,2\n3,4", "line 2 looks like a row of units", skipping(2), 2),
    ] {
        check_refused(file, &generated(), message, &[]);
        let outcome = imported(file, &with(table));
        assert_eq!((outcome.documents.len(), &*outcome.errors), (documents, ""), "{file}");
    }
    check_refused("a,b\nx,1", &Options::default(), "--generate-keys; the columns are \"a\", \"b\"", &[]);
    check_refused("a,b\nx,1", &by("c"), "no column \"c\"", &[]);
    check_refused("a,state\nx,NY\ny,ID\nz,TX", &by("id"), "no column \"id\"", &[]);
    for file in ["a,b\nx,y\nb,a\ny,z", "a,b\nx,1\n\nc,d\ny,2"] {
        check_refused(file, &by("a"), "the header of another table", &[]);
    }
    check_refused("a,a\nx,1", &by("a"), "several columns", &[]);
}

/// Reads a column whose cells are separated by `|` here. `None` if they must stay as they are.
#[track_caller]
fn check_column(name: &str, cells: &str, expected: Option<Value>) {
    let file = format!("k;{name}\nx;{}", cells.replace('|', "\nx;"));
    let values: Value = imported(file, &by("k")).documents.iter().map(|(_, document)| document[name].clone()).collect();
    assert_eq!(values, expected.unwrap_or_else(|| cells.split('|').collect()));
}

#[test]
fn a_column_has_one_type_and_loses_no_digit() {
    check_column("a", "6| -1 ||2.50|1.5E+3|−.5|0", Some(json!([6, -1, null, 2.5, 1500, -0.5, 0])));
    check_column("a", "1.234|3,50|1\u{a0}000", Some(json!([1234, 3.5, 1000])));
    check_column("a", "1,234|0.30000000000000004", Some(json!([1234, 0.1 + 0.2])));
    check_column("a", "TRUE|false", Some(json!([true, false])));
    check_column("user_id", "7", Some(json!([7])));
    check_column("a", &format!("{}C17", "17|".repeat(1_000)), None);
    for cells in
        ["1|02", "1.234", "1,234", "1.5|1,5", "12E3", "+4930123456", "1|NaN", "1.0e999", "1.0e-999", "10.0.0.1"]
    {
        check_column("a", cells, None);
    }
    check_column("a", "4111111111111111", None);
    check_column("a", "0.12345678901234567891", None);
    for (name, cells) in [("Zip Code", "20095"), ("InvoiceNo", "5"), ("user_id", "12345678901"), ("version", "1.10")] {
        check_column(name, cells, None);
    }
}

#[test]
fn options_and_other_columns_decide_about_numbers() {
    check("a;b\n1.234;2,5", &generated(), &json!([{"a": 1234, "b": 2.5}]));
    check("a,b\n1.234,x", &generated(), &json!([{"a": 1.234, "b": "x"}]));
    assert!(check("a,b\n\"1,2\",x", &generated(), &json!([{"a": "1,2", "b": "x"}])).remarks.contains("--decimal"));
    let types = vec![("b".into(), ColumnType::Text), ("zip".into(), ColumnType::Number)];
    let (decimal, missing) = (Some(DecimalMark::Comma), vec!["NA".into()]);
    let options = with(TableOptions { decimal, missing, types, ..TableOptions::default() });
    check("a;b;zip\n1.234;1;01\nNA;2;2", &options, &json!([{"a": 1234, "b": "1", "zip": 1}, {"b": "2", "zip": 2}]));
    check_refused("a;b;zip\n1;1;x", &options, "line 2: \"x\" in the column \"zip\" does not have the type number", &[]);
}

#[test]
fn ids_of_mongodb_become_text_except_in_an_export_of_skerry() {
    let (id, owner) = ("65a1f0c2e4b0a1b2c3d4e5f6", "650000000000000000000001");
    let file = format!("_id,owner,note\nObjectId({id}),ObjectId({owner}),ObjectId(7)\n");
    assert_eq!(check(file, &by("_id"), &json!([{"_id": id, "owner": owner, "note": "ObjectId(7)"}])).keys(), [id]);
    let cell = format!("ObjectId({id})");
    let export = check(format!("_key,a\n{cell},{cell}\n"), &Options::default(), &json!([{"a": cell}]));
    assert_eq!(export.keys(), [cell.as_str()]);
}
