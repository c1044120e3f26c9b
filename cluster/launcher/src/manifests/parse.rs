//! Reads the objects of a manifest file, and prepares them for server-side apply.

use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};
use fairlead_api::yaml;
use fairlead_client::typed::resource;
use fairlead_errors::chain;
use fairlead_typed::core_v1::Secret;
use fairlead_typed::{Bytes, Kind as _};

/// The metadata of an exported object that only holds in the cluster and at the time of the export.
const EXPORTED: [&str; 6] = ["uid", "resourceVersion", "generation", "creationTimestamp", "selfLink", "managedFields"];
/// The versions of the built-in kinds that have containers.
pub(super) const WORKLOADS: [&str; 3] = ["v1", "apps/v1", "batch/v1"];

/// Drops the directives at the end of a document, which belong to the next. kubectl does not act on them either.
fn without_directives(document: &str) -> &str {
    let (mut start, mut end) = (document.len(), document.len());
    for line in document.split_inclusive('\n').rev() {
        start -= line.len();
        match line.split_whitespace().next() {
            Some("%YAML" | "%TAG") if line.starts_with('%') => end = start,
            Some(word) if !word.starts_with('#') => break,
            _ => {}
        }
    }
    &document[..end]
}

/// The documents of a YAML stream, each with the number of its first line.
pub(crate) fn documents(text: &str) -> Vec<(usize, &str)> {
    let (mut found, mut first_line, mut start, mut end) = (Vec::new(), 1, 0, 0);
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        let is_marker =
            |marker| line.strip_prefix(marker).is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace));
        if is_marker("---") || is_marker("...") {
            found.push((first_line, without_directives(&text[start..end])));
            (first_line, start) = (number, if is_marker("...") { end + 3 } else { end });
        }
        end += line.len();
    }
    found.push((first_line, &text[start..]));
    found
}

/// The objects of a file, with just the fields that it has.
pub(crate) fn parse(text: &str) -> Result<Vec<Object>, String> {
    let mut objects = Vec::new();
    // Files that were joined have a mark before each one's first line, which may be a marker itself.
    let text = text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n");
    for (line, document) in documents(&text) {
        read_document(document, &mut objects).map_err(|error| format!("the document at line {line}: {error}"))?;
    }
    Ok(objects)
}

/// The text after a document's marker, comments and white space.
fn content(document: &str) -> &str {
    let mut rest = document.trim_prefix("---").trim_start();
    while rest.starts_with('#') {
        rest = rest.split_once('\n').unwrap_or_default().1.trim_start();
    }
    rest
}

/// A document may be a series of JSON objects, as for kubectl. The YAML parser would stop after the first.
fn read_document(mut document: &str, objects: &mut Vec<Object>) -> Result<(), String> {
    let decode = |bytes: &[u8]| json::decode_value(bytes).map_err(|error| error.to_string());
    let convert = |text: &str| decode(&yaml::to_json(text.as_bytes()).map_err(|error| error.to_string())?.json);
    while let Some(text) = Some(content(document)).filter(|text| text.starts_with('{')) {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<serde::de::IgnoredAny>();
        if !matches!(values.next(), Some(Ok(_))) {
            // YAML's flow style. Inside a list, any text after the mapping is an error.
            let list = convert(&format!("[{text}\n]"))?;
            return list.as_list().unwrap_or_default().iter().try_for_each(|item| collect(item.clone(), objects));
        }
        let (first, rest) = text.split_at(values.byte_offset());
        collect(decode(first.as_bytes())?, objects)?;
        document = rest;
    }
    let value = convert(document)?;
    match repeated_top_level_key(document) {
        Some(key) => Err(format!("it has {key} twice; put a line --- between two objects")),
        None => collect(value, objects),
    }
}

/// What shows that two objects have become one document, of which only the second would count. Charts often repeat other keys.
fn repeated_top_level_key(document: &str) -> Option<&'static str> {
    let has = |line: &str, key: &str| {
        let rest = line.trim_start_matches(['"', '\'']).strip_prefix(key);
        rest.is_some_and(|rest| rest.trim_start_matches(['"', '\'', ' ']).starts_with(':'))
    };
    ["apiVersion", "kind", "metadata"]
        .into_iter()
        .find(|key| document.lines().filter(|line| has(line, key)).count() > 1)
}

/// `stringData` never conflicts, and would overwrite what a controller has put into `data`.
fn without_string_data(mut secret: Secret, decoded: &Secret) -> Object {
    for (key, text) in decoded.string_data().iter() {
        secret.data_mut().insert(key, Bytes(text.into()));
    }
    secret.clear_string_data();
    secret.into_object()
}

fn collect(value: Value, objects: &mut Vec<Object>) -> Result<(), String> {
    let bytes = json::to_vec(&value);
    let mut fields = match value {
        Value::Null => return Ok(()),
        Value::Map(fields)
            if ["apiVersion", "kind"].iter().all(|it| fields.text(it).is_some_and(|it| !it.is_empty())) =>
        {
            fields
        }
        // The decoder's error would quote the document, which may be a Secret.
        _ => return Err("it needs an apiVersion and a kind".to_owned()),
    };
    if fields.text("kind").is_some_and(|kind| kind.ends_with("List"))
        && let Some(items @ (Value::List(_) | Value::Null)) = fields.get("items")
    {
        return items.as_list().unwrap_or_default().iter().try_for_each(|item| collect(item.clone(), objects));
    }
    let decoded = body::decode(&bytes, Form::Json, None, Unknown::Report).map_err(|error| chain(&error))?;
    if !decoded.problems.is_empty() {
        return Err(decoded.problems.join(", "));
    }
    if decoded.object.name().is_empty() {
        return Err("it needs a metadata.name".to_owned());
    }
    if fields.text("apiVersion").is_some_and(|version| WORKLOADS.contains(&version)) {
        super::variables::make_distinct(&mut fields);
    }
    fields.retain(|name, _| name != "apiVersion" && name != "kind");
    let mut object = Object { kind: decoded.object.kind.clone(), fields };
    object.metadata_mut().retain(|name, _| !EXPORTED.contains(&name));
    if object.kind == resource::<Secret>().gvk() {
        object = without_string_data(Secret::from_object(object), Secret::from_ref(&decoded.object));
    }
    objects.push(object);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: |\n    ---\n";

    #[test]
    fn a_file_has_documents_and_lists() {
        let list = "{apiVersion: v1, kind: List, items: [{apiVersion: a.b/v1, kind: AllowList, metadata: {name: b}}]}";
        let objects = parse(&format!("# comment\n---\r\n{GOOD}--- # empty\n--- {list}\n---")).unwrap();
        assert_eq!(objects.iter().map(Object::name).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(parse("apiVersion: v1\nkind: List\nitems:\n"), Ok(Vec::new()));
    }

    #[test]
    fn a_file_as_editors_save_it_is_read_and_objects_without_a_marker_between_them_are_refused() {
        let (directory, two) = (tempfile::tempdir().unwrap(), format!("{GOOD}---\n{GOOD}"));
        let utf16 = format!("\u{feff}{two}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let marked = [format!("\u{feff}{GOOD}---\n\u{feff}{GOOD}"), format!("{GOOD}\u{feff}---\n{GOOD}")];
        for bytes in marked.map(String::into_bytes).into_iter().chain([utf16]) {
            std::fs::write(directory.path().join("file"), bytes).unwrap();
            assert_eq!(
                parse(&crate::manifests::read_limited(&directory.path().join("file"), 1_000).unwrap()),
                parse(&two)
            );
        }
        assert!(parse(&GOOD.repeat(2)).unwrap_err().contains("apiVersion twice"));
        assert_eq!(parse(&format!("{GOOD}  kind: a\n  kind: b\n")).unwrap().len(), 1);
    }

    #[test]
    fn directives_are_ignored_but_not_inside_a_value() {
        let text =
            format!("# c\n%YAML 1.2\r\n\n# c\n---\n{GOOD}...\n%YAML 1.1\n%TAG ! a:\n---\n{GOOD}%YAML 1.1\n---\n{GOOD}");
        assert_eq!(parse(&text).unwrap(), parse(&[GOOD; 3].join("---\n")).unwrap());
        let inside = format!("{GOOD}    %YAML 1.1\n");
        assert_eq!(documents(&format!("{inside}---"))[0].1, inside);
    }

    #[test]
    fn one_broken_document_rejects_its_file_without_quoting_it() {
        for (document, expected) in [
            ("a: [", "yaml"),
            ("apiVersion: v1\nstringData: {a: hidden}", "needs an apiVersion and a kind"),
            ("apiVersion: v1\nkind: Secret", "needs a metadata.name"),
            (
                "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\nstringdata: {a: hidden}",
                "unknown field \"stringdata\"",
            ),
        ] {
            let error = parse(&format!("{GOOD}---\n{document}")).unwrap_err();
            assert!(error.contains("at line 7") && error.contains(expected) && !error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_secrets_text_is_applied_as_data() {
        let secret = |rest| parse(&format!("{{apiVersion: v1, kind: Secret, metadata: {{name: a}}, {rest}}}")).unwrap();
        assert_eq!(
            secret("data: {a: YQ==, b: YQ==}, stringData: {b: b, c: null}"),
            secret("data: {a: YQ==, b: Yg==, c: ''}")
        );
    }

    #[test]
    fn no_object_after_the_first_is_dropped() {
        let json = r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}"#;
        for text in
            [format!("{json}{json}"), format!("\u{feff}--- # c\n{json}\n{json} # c"), format!("{GOOD}...\n{GOOD}...\n")]
        {
            assert_eq!(parse(&text).unwrap().len(), 2, "{text}");
        }
        let flow = json.replace('"', "");
        for text in [format!("{flow}\n{flow}"), format!("{json}\n{}", &json[..30]), format!("{json}\nrest")] {
            assert!(parse(&text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_export_loses_its_identity_and_a_variable_keeps_its_last_value() {
        let pod = |meta: &str, env: &str| {
            let text = format!(
                "apiVersion: v1\nkind: Pod\nmetadata: {{name: a{meta}}}\nspec: {{containers: [{{env: [{env}]}}]}}"
            );
            parse(&text).unwrap().remove(0).fields
        };
        let (first, last) = ("{name: A, value: a}", "{name: A, value: b}");
        assert_eq!(pod(", uid: u, resourceVersion: '7'", &format!("{first}, {last}")), pod("", last));
    }
}
