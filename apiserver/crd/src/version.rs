//! One version of a custom resource: everything that its part of the definition says, read once.

use fairlead_api::field::{Error, Kind, Path};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::structured_merge::Types;
use fairlead_api::table::Column;
use fairlead_api::text::go_type;
use fairlead_kinds::{Cell, Errors};

use crate::columns::Columns;
use crate::correlate::Pair;
use crate::default::Nulls;
use crate::json_path::JsonPath;
use crate::rules::{Rules, Seen, Whole};
use crate::schema::Schema;
use crate::{default, embedded, lists, prune, validate};

/// What defaults may add to the object of a request. With more, it would not fit into the body of an update.
const DEFAULTS_BYTES_MAX: usize = 3 << 20;

const REPLICAS_MAX: i64 = i32::MAX as i64;

/// Where an object keeps what its `scale` subresource shows, as paths of names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scaling {
    /// The replicas that are wanted.
    pub replicas: Vec<String>,
    /// The replicas that there are.
    pub observed: Vec<String>,
    /// What selects them: text, labels or a `LabelSelector`; empty for none.
    pub selector: Vec<String>,
}

/// A field by which clients select.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selectable {
    /// As in `.spec.color`.
    pub path: String,
    /// The same as names.
    pub names: Vec<String>,
}

/// A version.
#[derive(Debug)]
pub struct Version {
    /// Its name, as in `v1`.
    pub name: String,
    /// Whether clients get it.
    pub served: bool,
    /// What they are told if they had better not use it.
    pub deprecation: Option<String>,
    /// Whether `status` is written on its own.
    pub has_status: bool,
    /// How it is scaled.
    pub scale: Option<Scaling>,
    /// Fields by which clients select.
    pub selectable: Vec<Selectable>,
    /// What the definition says of its fields.
    pub described: Option<Map>,
    /// How its fields merge.
    pub types: Types,
    schema: Schema,
    rules: Option<Rules>,
    columns: Columns,
}

fn names(path: Option<&str>) -> Vec<String> {
    path.into_iter()
        .flat_map(|path| path.trim_start_matches('.').split('.'))
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

impl Version {
    /// Out of a definition, in the form of `apiextensions.k8s.io/v1`. `kind` with group and version is for the warning, as is the
    /// `successor` that there is to a version.
    pub(crate) fn new(version: &Map, group: &str, kind: &str, successor: Option<&str>) -> Version {
        let (says, empty) = (|name| version.get(name) == Some(&Value::Bool(true)), Map::new());
        let name = version.text("name").unwrap_or_default().to_owned();
        let schema = version.get("schema").and_then(|schema| schema.at(&["openAPIV3Schema"])?.as_map());
        let subresources = version.get("subresources").and_then(Value::as_map).unwrap_or(&empty);
        let scale = subresources.get("scale").and_then(Value::as_map).map(|scale| Scaling {
            replicas: names(scale.text("specReplicasPath")),
            observed: names(scale.text("statusReplicasPath")),
            selector: names(scale.text("labelSelectorPath")),
        });
        let selectable = version.list("selectableFields");
        let field = |field: &Value| {
            let path = field.at(&["jsonPath"])?.as_str()?;
            Some(Selectable { path: path.to_owned(), names: JsonPath::new(path)?.names()? })
        };
        let warning = || {
            let better = successor.map(|successor| format!("; use {group}/{successor} {kind}")).unwrap_or_default();
            version
                .text("deprecationWarning")
                .map_or_else(|| format!("{group}/{name} {kind} is deprecated{better}"), str::to_owned)
        };
        Version {
            deprecation: says("deprecated").then(warning),
            served: says("served"),
            has_status: subresources.get("status").is_some(),
            scale,
            selectable: selectable.iter().filter_map(field).collect(),
            types: schema.map_or_else(Types::deduced, Types::custom),
            schema: schema.map_or_else(|| Schema { preserves: true, ..Schema::default() }, Schema::new).of_resource(),
            rules: schema.and_then(|schema| Rules::new(schema, true)),
            columns: Columns::new(version),
            described: schema.cloned(),
            name,
        }
    }

    /// The columns of its tables.
    pub fn columns(&self) -> &[Column] {
        &self.columns.columns
    }

    /// An object's cells, one for each column.
    pub fn cells(&self, object: &Object) -> Vec<Cell> {
        self.columns.cells(object)
    }

    /// Takes out what the schema does not know; returns its paths, sorted.
    pub fn prune(&self, object: &mut Object) -> Vec<String> {
        prune::prune(&mut object.fields, &self.schema)
    }

    /// The same for an object of a request; makes its metadata canonical, and fills in what is absent.
    ///
    /// # Errors
    /// That a field of the metadata is of another type, or that the defaults make the object too large.
    pub fn conform(&self, object: &mut Object) -> Result<Vec<String>, String> {
        self.conform_with(object, Nulls::Drop)
    }

    /// Like [`Self::conform`], for the result of a server-side apply of `configuration`. A null that the configuration sets in
    /// a field that is not nullable stays, and validation rejects it.
    ///
    /// # Errors
    /// A field of the metadata has the wrong type.
    pub fn conform_applied(&self, object: &mut Object, configuration: &Object) -> Result<(), String> {
        // Merging also leaves a null where it removes the last field of an object. That is not the client's mistake.
        let is_invalid = default::has_invalid_null(&configuration.fields, &self.schema);
        self.conform_with(object, if is_invalid { Nulls::Keep } else { Nulls::Drop }).map(drop)
    }

    fn conform_with(&self, object: &mut Object, nulls: Nulls) -> Result<Vec<String>, String> {
        let mut unknown = self.prune(object);
        prune::coerce_resource(&mut object.fields, &self.schema, &mut unknown)?;
        default::fill(&mut object.fields, &self.schema, nulls, DEFAULTS_BYTES_MAX).ok_or_else(|| {
            format!("the object is too large: its defaults take more than {DEFAULTS_BYTES_MAX} bytes")
        })?;
        Ok(unknown)
    }

    /// Fills in what is absent; whether anything was.
    pub fn fill(&self, object: &mut Object) -> bool {
        default::fill(&mut object.fields, &self.schema, Nulls::Drop, usize::MAX) != Some(false)
    }

    /// What is wrong with an object, or with a change of `old`; with `status` alone if only that is written.
    pub fn judge(&self, object: &Object, old: Option<&Object>, is_status: bool) -> Errors {
        let whole = Value::Map(object.fields.clone());
        let before = old.map(|old| Value::Map(old.fields.clone()));
        let mut errors = Errors::from(match is_status {
            false => validate::resource(&whole, &self.schema, before.as_ref()),
            true => match (whole.at(&["status"]), self.schema.field("status")) {
                (Some(status), Some(schema)) => {
                    let before = before.as_ref().and_then(|before| before.at(&["status"]));
                    validate::value(&Path::new("status"), status, schema, before)
                }
                _ => Vec::new(),
            },
        });
        self.scaled(object, is_status, &mut errors);
        if !is_status {
            embedded::within(&Path::default(), &object.fields, &self.schema, &mut errors);
        }
        let listed = |value: &Value| {
            let mut errors = Errors::new();
            lists::judge(&Path::default(), value, &self.schema, &mut errors);
            errors
        };
        if before.as_ref().is_none_or(|before| listed(before).is_empty()) {
            errors.extend(listed(&whole));
        }
        let Some(rules) = &self.rules else { return errors };
        if errors.iter().any(|error| blocks(error.kind)) {
            let said = "some validation rules were not checked because the object was invalid; correct the existing errors to \
                complete validation";
            errors.push(Error::invalid(&Path::default(), Value::Null, said));
            return errors;
        }
        let pair = before.as_ref().map(|old| Pair { new: &whole, old, schema: &self.schema });
        let seen =
            Seen { new: &whole, old: before.as_ref(), whole: Some(Whole { new: object, old }), pair, around: None };
        errors.extend(rules.judge(&Path::default(), seen, &self.schema));
        errors
    }

    fn scaled(&self, object: &Object, is_status: bool, errors: &mut Errors) {
        let Some(scale) = &self.scale else { return };
        for path in [&scale.replicas, &scale.observed].into_iter().skip(usize::from(is_status)) {
            // As the definition has it, with the dot.
            let (at, found) = (Path::new(&format!(".{}", path.join("."))), at(object, path));
            let said = match found {
                None => continue,
                Some(Value::Int(replicas)) if *replicas < 0 => "should be a non-negative integer".to_owned(),
                Some(Value::Int(replicas)) if *replicas > REPLICAS_MAX => {
                    format!("should be less than or equal to {REPLICAS_MAX}")
                }
                Some(Value::Int(_)) => continue,
                Some(other) => {
                    let shown = fairlead_api::text::go(other);
                    let said =
                        format!("{at} accessor error: {shown} is of the type {}, expected int64", go_type(other));
                    errors.push(Error::invalid(&at, 0i64, said));
                    continue;
                }
            };
            errors.push(Error::invalid(&at, found.cloned().unwrap_or_default(), said));
        }
        if let Some(other) = at(object, &scale.selector).filter(|value| value.as_str().is_none()) {
            let (path, shown) = (Path::new(&format!(".{}", scale.selector.join("."))), fairlead_api::text::go(other));
            let said = format!("{path} accessor error: {shown} is of the type {}, expected string", go_type(other));
            errors.push(Error::invalid(&path, "", said));
        }
    }
}

fn at<'o>(object: &'o Object, path: &[String]) -> Option<&'o Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(object.fields.get(first)?, |value, name| value.as_map()?.get(name))
}

/// Whether rules would stumble over it.
fn blocks(kind: Kind) -> bool {
    matches!(kind, Kind::NotSupported | Kind::Required | Kind::TooLong | Kind::TooMany | Kind::TypeInvalid)
}
