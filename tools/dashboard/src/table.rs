//! Reads one page of a list as the Table that `kubectl get` prints.
//!
//! In the API's order a page is one request of [`PAGE_ROWS`]. [`crate::sorted`] serves other orders, and text filters.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fairlead_api::table::span;
use fairlead_api::time::{Instant, Precision};
use fairlead_client::clock::now;
use fairlead_client::rest::{Resource, Selection};
use fairlead_typed::Quantity;
use maud::{Html, html};
use serde::Deserialize;
use serde_json::Value;

use crate::cluster::{APISERVER, READ_TIMEOUT};
use crate::health::status_tone;
use crate::problem::{Result, within};
use crate::view::query;
use crate::{Cluster, ui};

pub(crate) const PAGE_ROWS: usize = 100;
/// How far one can page into a sorted or filtered list.
pub(crate) const SKIP_MAX: usize = 10_000;
const CELL_CHARACTERS_MAX: usize = 300;
pub(crate) const ACCEPT: &str = "application/json;as=Table;g=meta.k8s.io;v=v1,application/json";

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Table {
    pub(crate) metadata: Position,
    pub(crate) column_definitions: Option<Vec<Column>>,
    pub(crate) rows: Option<Vec<Row>>,
    /// From a server that sends a plain list instead.
    pub(crate) items: Option<Vec<Partial>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Position {
    pub(crate) resource_version: String,
    #[serde(rename = "continue")]
    pub(crate) next: String,
    pub(crate) remaining_item_count: Option<usize>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Column {
    pub(crate) name: String,
    #[serde(rename = "type")]
    kind: String,
    pub(crate) priority: i64,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Row {
    cells: Vec<Value>,
    object: Partial,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Partial {
    metadata: Identity,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Identity {
    name: String,
    namespace: String,
    resource_version: String,
    creation_timestamp: Option<String>,
}

impl Table {
    /// Gives a plain list the columns that kubectl prints for it.
    fn tabulate(&mut self) {
        let Some(items) = self.items.take() else { return };
        self.rows = Some(items.into_iter().map(|object| Row { cells: Vec::new(), object }).collect());
        self.add_column("Name", &|row| row.name().to_owned());
        self.add_column("Age", &|row| row.age().unwrap_or_default());
    }

    /// Does nothing if there is a column of this name.
    pub(crate) fn add_column(&mut self, name: &str, cell: &dyn Fn(&Row) -> String) {
        let columns = self.column_definitions.get_or_insert_default();
        if columns.iter().any(|column| column.name.eq_ignore_ascii_case(name)) {
            return;
        }
        for row in self.rows.iter_mut().flatten() {
            row.cells.resize(columns.len(), Value::Null);
            row.cells.push(cell(row).into());
        }
        columns.push(Column { name: name.to_owned(), ..Column::default() });
    }

    pub(crate) fn columns(&self) -> &[Column] {
        self.column_definitions.as_deref().unwrap_or_default()
    }

    pub(crate) fn rows(&self) -> &[Row] {
        self.rows.as_deref().unwrap_or_default()
    }
}

impl Column {
    /// Whether it shows the time since an instant. `Created At`, of kinds without columns of their own, shows the instant itself.
    fn is_age(&self) -> bool {
        self.kind == "date" && self.name != "Created At"
            || matches!(self.name.as_str(), "Last Seen" | "First Seen" | "Last Schedule")
    }
}

impl Row {
    pub(crate) fn version(&self) -> &str {
        &self.object.metadata.resource_version
    }

    /// Whether a cell besides `Age` changes with time alone, such as `3 (5m ago)`.
    pub(crate) fn has_other_ages(&self, columns: &[Column]) -> bool {
        columns
            .iter()
            .enumerate()
            .filter(|(_, column)| column.name != "Age")
            .any(|(index, column)| column.is_age() || column.name == "Duration" || self.text(index).ends_with(" ago)"))
    }

    fn age(&self) -> Option<String> {
        let created = Instant::parse(self.object.metadata.creation_timestamp.as_deref()?, Precision::Seconds).ok()?;
        Some(span((now().seconds - created.seconds).max(0)))
    }

    pub(crate) fn update_age(&mut self, columns: &[Column]) {
        let index = columns.iter().position(|column| column.name == "Age");
        if let (Some(age), Some(cell)) = (self.age(), index.and_then(|index| self.cells.get_mut(index))) {
            *cell = age.into();
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.object.metadata.name
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.object.metadata.namespace
    }

    pub(crate) fn text(&self, column: usize) -> String {
        match self.cells.get(column) {
            Some(Value::String(text)) => text.clone(),
            None | Some(Value::Null) => String::new(),
            Some(other) => other.to_string(),
        }
    }

    pub(crate) fn cell(&self, index: usize, column: &Column) -> Html {
        let text = self.text(index);
        match (column.name.as_str(), text.as_str()) {
            (_, "" | "<none>" | "<unset>" | "<unknown>") => html! { span.soft { "–" } },
            ("Status" | "Phase", _) | ("Type", "Warning" | "Normal") => ui::pill(status_tone(&text), &text),
            ("Node", _) => {
                html! { a href=(ui::url("nodes", "", "", &text)) { (ui::clip(&text, CELL_CHARACTERS_MAX)) } }
            }
            _ => html! { (ui::clip(&text, CELL_CHARACTERS_MAX)) },
        }
    }

    pub(crate) fn contains(&self, words: &[&str]) -> bool {
        let text: String = (0..self.cells.len()).map(|index| self.text(index).to_lowercase() + " ").collect();
        words.iter().all(|word| text.contains(word) || self.namespace().contains(word))
    }

    /// The row was read `later` seconds after the first rows with which it is compared.
    pub(crate) fn sort_key(&self, columns: &[Column], sort: &str, later: i64) -> (i64, String) {
        let Some(index) = columns.iter().position(|column| column.name == sort) else { return (0, String::new()) };
        let text = self.text(index);
        let created = self.object.metadata.creation_timestamp.as_deref().unwrap_or_default();
        match sort {
            // The digits of a time in UTC order as the time does, and are more precise than the printed age.
            "Age" => (
                -created.replace(|letter: char| !letter.is_ascii_digit(), "").parse::<i64>().unwrap_or(0),
                String::new(),
            ),
            "Duration" => (age_seconds(&text), text),
            _ if columns[index].is_age() => match text.starts_with(|letter: char| letter.is_ascii_digit()) {
                true => (age_seconds(&text) - later, String::new()),
                false => (i64::MIN, text),
            },
            _ if text.is_empty() => (i64::MIN, text),
            _ => value_key(&text),
        }
    }
}

/// Reads an age such as `3m20s`.
pub(crate) fn age_seconds(text: &str) -> i64 {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400), ('y', 31_536_000)];
    let seconds = |part: &str| {
        units.iter().find_map(|(unit, factor)| part.strip_suffix(*unit)?.parse::<i64>().ok()?.checked_mul(*factor))
    };
    text.split_inclusive(char::is_alphabetic).filter_map(seconds).fold(0, i64::saturating_add)
}

/// Orders quantities by value, and other text with its runs of digits as numbers.
pub(crate) fn value_key(text: &str) -> (i64, String) {
    let number =
        text.split(' ').next().filter(|word| word.starts_with(|letter: char| letter.is_ascii_digit() || letter == '-'));
    let amount = number.and_then(|word| Quantity::parse(word).ok()).map_or(i64::MAX, |amount| amount.milli_value());
    let runs = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let padded =
        |run: &[u8]| format!("{:0>1$}", String::from_utf8_lossy(run), if run[0].is_ascii_digit() { 12 } else { 0 });
    (amount, runs.map(padded).collect())
}

/// Makes a continue token read the current state instead of its list's, so that later pages are live and never expire. The
/// apiserver issues tokens of this form after a compaction. Another server's token is left as it is.
pub(crate) fn current(token: &str) -> String {
    match URL_SAFE_NO_PAD.decode(token).ok().and_then(|json| serde_json::from_slice::<Value>(&json).ok()) {
        Some(mut fields) if fields["v"] == "meta.k8s.io/v1" => {
            fields["rv"] = (-1).into();
            URL_SAFE_NO_PAD.encode(fields.to_string())
        }
        _ => token.to_owned(),
    }
}

pub(crate) async fn read(cluster: &Cluster, path: String, query: String) -> Result<Table> {
    let body = within(READ_TIMEOUT, APISERVER, cluster.session.client.get_raw(path, query, ACCEPT)).await?;
    let mut table: Table = serde_json::from_slice(&body)?;
    table.tabulate();
    Ok(table)
}

/// The objects of a list.
pub(crate) struct Source<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) resource: &'a Resource,
    pub(crate) namespace: &'a str,
    pub(crate) selection: Selection,
}

impl Source<'_> {
    pub(crate) fn path(&self) -> String {
        self.resource.path(if self.resource.namespaced { self.namespace } else { "" }, "", "")
    }

    /// The selectors, and further parameters.
    pub(crate) fn query(&self, more: &[(&str, &str)]) -> String {
        let Selection { labels, fields } = &self.selection;
        query(&[&[("labelSelector", labels.as_str()), ("fieldSelector", fields.as_str())][..], more].concat())
    }

    pub(crate) async fn chunk(&self, limit: usize, token: &str) -> Result<Table> {
        read(self.cluster, self.path(), self.query(&[("limit", &limit.to_string()), ("continue", token)])).await
    }

    /// The page at a continue token, in the API's order.
    pub(crate) async fn page(&self, token: &str, skip: usize) -> Result<Table> {
        let mut table = self.chunk(PAGE_ROWS, &current(token)).await?;
        // An aggregated server may ignore the limit.
        if let Some(rows) = table.rows.take_if(|rows| rows.len() > PAGE_ROWS) {
            table.metadata.remaining_item_count = Some(rows.len().saturating_sub(skip + PAGE_ROWS));
            table.rows = Some(rows.into_iter().skip(skip).take(PAGE_ROWS).collect());
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_creation_time_is_not_an_age() {
        let columns = [Column { name: "Created At".into(), kind: "date".into(), priority: 0 }];
        let [old, new] = ["2025-12-31T23:59:59Z", "2026-01-01T00:00:00Z"]
            .map(|time| Row { cells: vec![time.into()], ..Row::default() });
        assert!(old.sort_key(&columns, "Created At", 0) < new.sort_key(&columns, "Created At", 9));
        assert!(!old.has_other_ages(&columns));
    }

    #[test]
    fn cells_sort_by_value() {
        for cells in [
            ["2 (5s ago)", "3", "10"],
            ["512Mi", "1Gi", "10G"],
            ["web-2", "web-10", "é"],
            ["10.0.0.9", "10.0.0.10", "10.0.1.1"],
        ] {
            assert!(cells.is_sorted_by_key(|cell| value_key(cell)), "{cells:?}");
        }
        assert_eq!(
            ["59s", "3m20s", "2d1h", "<unknown>", "9999999999999999y"].map(age_seconds),
            [59, 200, 176_400, 0, 0]
        );
    }
}
