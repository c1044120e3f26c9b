//! What an expression costs at most, by the bounds that a schema sets to lists, maps and texts.
//!
//! The result equals kube-apiserver's, also where that is no true upper bound (see [`super::path`]). The meter bounds every run.

use super::functions::{Arg, call};
use super::path::{Path, Paths, VARIABLE};
use super::range::Range;
use super::{LIST_COST, MAP_COST, STRUCT_COST};
use crate::ast::{Expr, Fold, Literal, Node};
use crate::check::{Checked, Meaning};
use crate::schema::Shape;
use crate::types::Type;

/// Sizes of what is in a list or a map.
#[derive(Clone, Copy, Debug)]
struct Entry {
    is_list: bool,
    key: Range,
    value: Range,
}

impl Entry {
    /// Covers the entries of both containers, if both are known.
    fn either(a: Option<Entry>, b: Option<Entry>) -> Option<Entry> {
        let (a, b) = a.zip(b)?;
        Some(Entry { is_list: a.is_list, key: a.key.or(b.key), value: a.value.or(b.value) })
    }
}

/// The cost of an expression and the sources of its size, in their order of precedence.
#[derive(Clone, Copy, Debug, Default)]
struct Estimated {
    cost: u64,
    /// The size that follows from the expression itself.
    size: Option<Range>,
    path: Path,
    /// The size if the schema has none at `path`.
    fallback: Option<Range>,
    entry: Option<Entry>,
}

/// An estimate under way.
pub(crate) struct Estimate<'c> {
    checked: &'c Checked,
    shape: &'c Shape,
    /// Variables of folds, the innermost last.
    locals: Vec<(&'c str, Estimated)>,
    paths: Paths<'c>,
}

/// A cost at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) max: u64,
}

impl<'c> Estimate<'c> {
    /// Where all variables are of this schema.
    pub(crate) fn new(checked: &'c Checked, shape: &'c Shape) -> Estimate<'c> {
        Estimate { checked, shape, locals: Vec::new(), paths: Paths::default() }
    }

    pub(crate) fn cost(&mut self, expr: &'c Expr) -> Cost {
        Cost { max: self.expr(expr).cost }
    }

    fn expr(&mut self, expr: &'c Expr) -> Estimated {
        let mut found = match (&self.checked.meanings[expr.id], &expr.node) {
            (Meaning::Variable(_), _) => self.global(VARIABLE),
            (Meaning::Type(_), _) => self.global("@type"),
            (_, Node::Literal(literal)) => Estimated { size: Some(literal_size(literal)), ..Estimated::default() },
            (_, Node::Ident(name)) => {
                let local = self.locals.iter().rev().find(|(local, _)| local == name);
                Estimated { cost: 1, ..local.map(|(_, local)| *local).unwrap_or_default() }
            }
            (_, Node::Select { operand, field, is_test }) => self.select(operand, field, *is_test),
            (_, Node::Call { target, args, .. }) => self.call(expr, target.as_deref(), args),
            (_, Node::List(elements)) => {
                let (cost, [value]) = self.members(elements.iter().map(|(element, _)| [element]));
                container(cost.saturating_add(LIST_COST), elements.len(), true, [Range::of(1), value])
            }
            (_, Node::Map(entries)) => {
                let (cost, sizes) = self.members(entries.iter().map(|(key, value, _)| [key, value]));
                container(cost.saturating_add(MAP_COST), entries.len(), false, sizes)
            }
            (_, Node::Struct { fields, .. }) => {
                let (cost, _) = self.members(fields.iter().map(|field| [&field.value]));
                Estimated { cost: cost.saturating_add(STRUCT_COST), ..Estimated::default() }
            }
            (_, Node::Fold(fold)) => self.fold(fold),
        };
        if is_scalar(&self.checked.types[expr.id]) {
            found.fallback = Some(Range::of(1));
        }
        found
    }

    fn global(&mut self, step: &'c str) -> Estimated {
        Estimated { cost: 1, path: self.paths.child(Path::default(), step), ..Estimated::default() }
    }

    fn select(&mut self, operand: &'c Expr, field: &'c str, is_test: bool) -> Estimated {
        let of = self.expr(operand);
        if is_test {
            return Estimated { cost: of.cost, ..Estimated::default() };
        }
        // Nothing else has fields that are known.
        let is_known = matches!(self.checked.types[operand.id], Type::Map(_) | Type::Struct(_));
        let cost = of.cost.saturating_add(u64::from(is_known));
        Estimated { cost, path: self.paths.child(of.path, field), ..Estimated::default() }
    }

    /// The total cost of a literal's members, and the range of sizes in each position.
    fn members<const N: usize>(&mut self, members: impl Iterator<Item = [&'c Expr; N]>) -> (u64, [Range; N]) {
        let (mut cost, mut sizes) = (0u64, [None::<Range>; N]);
        for member in members {
            for (expr, all) in member.into_iter().zip(&mut sizes) {
                let found = self.expr(expr);
                let size = self.size(&found).unwrap_or(Range::UNKNOWN);
                cost = cost.saturating_add(found.cost);
                *all = Some(all.map_or(size, |all| all.or(size)));
            }
        }
        (cost, sizes.map(|size| size.unwrap_or(Range::of(0))))
    }

    fn by_schema(&self, path: Path, more: &[&str]) -> Option<Range> {
        Some(Range { min: 0, max: self.paths.size_max(self.shape, path, more)? })
    }

    fn size(&self, of: &Estimated) -> Option<Range> {
        of.size.or_else(|| self.by_schema(of.path, &[])).or(of.fallback)
    }

    /// Estimates an expression and looks up its size before a later expression can overwrite its path.
    fn sized(&mut self, expr: &'c Expr) -> Estimated {
        let found = self.expr(expr);
        Estimated { size: self.size(&found), ..found }
    }

    fn arg(&self, expr: &Expr, found: &Estimated) -> Arg<'c> {
        Arg {
            ty: &self.checked.types[expr.id],
            size: found.size,
            element: self.by_schema(found.path, &["@items"]).unwrap_or(Range::UNKNOWN),
            number: match &expr.node {
                Node::Literal(Literal::Int(number)) => Some(*number),
                _ => None,
            },
        }
    }

    fn call(&mut self, expr: &Expr, target: Option<&'c Expr>, args: &'c [Expr]) -> Estimated {
        let mut all: Vec<(&Expr, Estimated)> = args.iter().map(|arg| (arg, self.sized(arg))).collect();
        let (name, overloads, is_method) = match &self.checked.meanings[expr.id] {
            Meaning::Call { function, overloads, has_target } => (function.name, &overloads[..], *has_target),
            _ => ("_?._", &["select_optional"][..], false),
        };
        // The target comes last: the order decides which of two paths overwrites the other.
        if let Some(target) = target.filter(|_| is_method) {
            all.insert(0, (target, self.sized(target)));
        }
        let sum = all.iter().fold(0u64, |sum, (_, arg)| sum.saturating_add(arg.cost));
        let mut found = Estimated { cost: sum.saturating_add(1), ..Estimated::default() };
        match (name, &all[..]) {
            ("dyn", [(_, arg)]) => (found.size, found.entry) = (arg.size, arg.entry),
            ("_&&_" | "_||_", _) => found.cost = sum,
            ("_?_:_", [(_, condition), (_, yes), (_, no)]) => {
                found.cost = condition.cost.saturating_add(yes.cost.max(no.cost));
                found.size = Some(yes.size.unwrap_or(Range::UNKNOWN).or(no.size.unwrap_or(Range::UNKNOWN)));
                found.entry = Entry::either(yes.entry, no.entry);
            }
            ("_[_]", [(_, of), _]) if overloads.iter().any(|id| matches!(*id, "index_list" | "index_map")) => {
                found.path = self.paths.child(of.path, "@items");
                found.size = of.entry.map(|entry| entry.value).or_else(|| self.by_schema(found.path, &[]));
            }
            _ => {
                let args: Vec<Arg<'_>> = all.iter().map(|(expr, found)| self.arg(expr, found)).collect();
                let each = overloads.iter().map(|overload| call(name, overload, is_method, &args));
                let (costs, sizes): (Vec<u64>, Vec<Option<Range>>) = each.unzip();
                found.cost = sum.saturating_add(costs.into_iter().max().unwrap_or_default());
                found.size = sizes.into_iter().flatten().reduce(Range::or);
                if let ("_+_", [(_, a), (_, b)]) = (name, &all[..]) {
                    found.entry = Entry::either(a.entry, b.entry);
                }
            }
        }
        found
    }

    fn fold(&mut self, fold: &'c Fold) -> Estimated {
        let (range, init, outer) = (self.expr(&fold.range), self.sized(&fold.init), self.locals.len());
        let before = range.cost.saturating_add(init.cost);
        self.locals.push((&fold.accu, Estimated { size: None, fallback: init.size, ..init }));
        // A fold that never loops only binds a name.
        if matches!(fold.condition.node, Node::Literal(Literal::Bool(false))) {
            let Estimated { cost, size, entry, .. } = self.sized(&fold.result);
            self.locals.truncate(outer);
            return Estimated { cost: before.saturating_add(cost), size, entry, ..Estimated::default() };
        }
        self.declare(fold, &range);
        let (condition, step) = (self.expr(&fold.condition), self.expr(&fold.step));
        self.locals.truncate(outer + 1);
        let after = self.expr(&fold.result).cost;
        self.locals.truncate(outer);
        let count = self.size(&range).unwrap_or(Range::UNKNOWN);
        let looped = count.max.saturating_mul(condition.cost.saturating_add(step.cost));
        let (size, entry) = match fold.init.node {
            Node::Literal(_) => (init.size, None),
            _ => (Some(count), step.entry),
        };
        Estimated { cost: before.saturating_add(after).saturating_add(looped), size, entry, ..Estimated::default() }
    }

    /// Declares the variables that iterate over `range`.
    fn declare(&mut self, fold: &'c Fold, range: &Estimated) {
        let by_type = matches!(self.checked.types[fold.range.id], Type::List(_));
        let is_list = range.entry.map_or(by_type, |entry| entry.is_list);
        let key = (if is_list { "@indices" } else { "@keys" }, range.entry.map(|entry| entry.key));
        let value = ("@items", range.entry.map(|entry| entry.value));
        let skipped = usize::from(is_list && fold.vars.len() == 1);
        for (name, (step, fallback)) in fold.vars.iter().zip([key, value].into_iter().skip(skipped)) {
            let path = self.paths.child(range.path, step);
            self.locals.push((name, Estimated { path, fallback, ..Estimated::default() }));
        }
    }
}

fn container(cost: u64, len: usize, is_list: bool, [key, value]: [Range; 2]) -> Estimated {
    let entry = Some(Entry { is_list, key, value });
    Estimated { cost, size: Some(Range::of(len as u64)), entry, ..Estimated::default() }
}

fn literal_size(literal: &Literal) -> Range {
    Range::of(match literal {
        Literal::String(text) => text.chars().count() as u64,
        Literal::Bytes(bytes) => bytes.len() as u64,
        _ => 1,
    })
}

fn is_scalar(ty: &Type) -> bool {
    match ty {
        Type::Bool | Type::Double | Type::Duration | Type::Int | Type::Timestamp | Type::Uint => true,
        ty => ty.unwrapped().is_some_and(is_scalar),
    }
}
