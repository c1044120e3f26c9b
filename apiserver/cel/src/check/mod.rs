//! The types of all parts of an expression, before it ever runs; complaints are upstream's, word for word.
//!
//! Source: cel-go `checker/{checker,errors,env}.go`, `cel/validator.go`.

mod call;
mod literals;
mod unify;

use std::sync::Arc;

use crate::ast::{Expr, Field, Fold, Literal, Node};
use crate::env::Env;
use crate::issue::Issues;
use crate::library::{Function, standard};
use crate::types::{Struct, Type};
use unify::{Bindings, is_as_general};

/// What is known of an expression, by the numbers of its nodes.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) types: Vec<Type>,
    pub(crate) meanings: Vec<Meaning>,
}

/// What a name or a call turned out to be.
#[derive(Clone, Debug, Default)]
pub(crate) enum Meaning {
    #[default]
    Plain,
    /// A variable of the environment, by its number.
    Variable(usize),
    /// A type as a value.
    Type(Type),
    /// A function, with the overloads that may be meant; `a.b()` may be the function `a.b`.
    Call { function: &'static Function, overloads: Vec<&'static str>, has_target: bool },
    /// A struct to be made.
    Struct(Arc<Struct>),
}

pub(crate) struct Checker<'e> {
    env: &'e Env,
    issues: Issues,
    bindings: Bindings,
    types: Vec<Type>,
    meanings: Vec<Meaning>,
    /// Variables of folds, the innermost last.
    locals: Vec<(String, Type)>,
}

/// Finds out all types.
pub(crate) fn check(source: &str, expr: &Expr, nodes: usize, env: &Env) -> Result<Checked, Issues> {
    let mut checker = Checker {
        env,
        issues: Issues::new(source),
        bindings: Bindings::default(),
        types: vec![Type::Dyn; nodes],
        meanings: vec![Meaning::Plain; nodes],
        locals: Vec::new(),
    };
    checker.expr(expr);
    for at in 0..nodes {
        checker.types[at] = checker.bindings.resolved(&checker.types[at], true);
    }
    if checker.issues.all.is_empty() {
        literals::judge(expr, &checker.types, &mut checker.issues);
    }
    match checker.issues.all.is_empty() {
        true => Ok(Checked { types: checker.types, meanings: checker.meanings }),
        false => Err(checker.issues),
    }
}

/// `a.b.c` as a name, if it is one.
pub(crate) fn qualified(expr: &Expr) -> Option<String> {
    match &expr.node {
        Node::Ident(name) => Some(name.clone()),
        Node::Select { operand, field, is_test: false } => Some(format!("{}.{field}", qualified(operand)?)),
        _ => None,
    }
}

fn root(expr: &Expr) -> Option<&str> {
    match &expr.node {
        Node::Ident(name) => Some(name),
        Node::Select { operand, is_test: false, .. } => root(operand),
        _ => None,
    }
}

impl Checker<'_> {
    fn expr(&mut self, expr: &Expr) -> Type {
        let ty = match &expr.node {
            Node::Literal(literal) => match literal {
                Literal::Null => Type::Null,
                Literal::Bool(_) => Type::Bool,
                Literal::Int(_) => Type::Int,
                Literal::Uint(_) => Type::Uint,
                Literal::Double(_) => Type::Double,
                Literal::String(_) => Type::String,
                Literal::Bytes(_) => Type::Bytes,
            },
            Node::Ident(name) => self.named(expr, name).unwrap_or_else(|| self.undeclared(expr.at, name)),
            Node::Select { operand, field, is_test } => self.select(expr, operand, field, *is_test),
            Node::Call { function, target, args } => self.call(expr, function, target.as_deref(), args),
            Node::List(elements) => {
                let mut of = None;
                for (element, is_optional) in elements {
                    let ty = self.element(element, *is_optional);
                    of = Some(self.joined(of, ty));
                }
                Type::list(of.unwrap_or_else(|| self.bindings.fresh()))
            }
            Node::Map(entries) => self.map(entries),
            Node::Struct { name, fields } => self.structure(expr, name, fields),
            Node::Fold(fold) => self.fold(fold),
        };
        self.types[expr.id] = ty.clone();
        ty
    }

    fn undeclared(&mut self, at: usize, name: &str) -> Type {
        self.issues.report(at, format!("undeclared reference to '{name}' (in container '')"));
        Type::Error
    }

    fn mismatch(&mut self, at: usize, expected: &Type, found: &Type) {
        self.issues.report(at, format!("expected type '{expected}' but found '{found}'"));
    }

    /// The type of a variable or of the name of a type.
    fn named(&mut self, expr: &Expr, name: &str) -> Option<Type> {
        let plain = name.strip_prefix('.');
        if let Some((_, ty)) = self.locals.iter().rev().find(|(local, _)| plain.is_none() && local == name) {
            return Some(ty.clone());
        }
        let name = plain.unwrap_or(name);
        if let Some((at, ty)) = self.env.variable(name) {
            self.meanings[expr.id] = Meaning::Variable(at);
            return Some(ty.clone());
        }
        let ty = standard::type_named(name).or_else(|| self.env.structure(name).map(Type::Struct))?;
        self.meanings[expr.id] = Meaning::Type(ty.clone());
        Some(Type::Type(Some(ty.into())))
    }

    fn select(&mut self, expr: &Expr, operand: &Expr, field: &str, is_test: bool) -> Type {
        let is_local = root(operand).is_some_and(|root| self.locals.iter().any(|(local, _)| local == root));
        if !is_test
            && !is_local
            && let Some(name) = qualified(expr)
            && let Some(ty) = self.named(expr, &name)
        {
            return ty;
        }
        let of = self.field(expr.at, operand, field, false);
        if is_test { Type::Bool } else { self.bindings.resolved(&of, false) }
    }

    /// The type of a field; optional if what it is a field of is, or if that is wanted.
    fn field(&mut self, at: usize, operand: &Expr, field: &str, is_optional: bool) -> Type {
        let operand = self.expr(operand);
        let operand = self.bindings.resolved(&operand, false);
        let within = operand.unwrapped();
        let found = match within.unwrap_or(&operand) {
            Type::Map(entry) => entry.1.clone(),
            Type::Struct(of) => of.field(field).cloned().unwrap_or_else(|| {
                self.issues.report(at, format!("undefined field '{field}'"));
                Type::Error
            }),
            open @ Type::Param(_) => {
                self.bindings.assign(&Type::Dyn, open);
                Type::Dyn
            }
            other => {
                if !other.is_open() {
                    self.issues.report(at, format!("type '{other}' does not support field selection"));
                }
                Type::Dyn
            }
        };
        if is_optional || within.is_some() { Type::optional(found) } else { found }
    }

    /// The type of what stands in a list or a map, without the optional around it.
    fn element(&mut self, expr: &Expr, is_optional: bool) -> Type {
        let ty = self.expr(expr);
        if !is_optional {
            return ty;
        }
        if ty.unwrapped().is_none() && !ty.is_open() {
            self.mismatch(expr.at, &Type::optional(ty.clone()), &ty);
        }
        ty.unwrapped().cloned().unwrap_or(ty)
    }

    fn joined(&mut self, before: Option<Type>, ty: Type) -> Type {
        let Some(before) = before else { return ty };
        if self.bindings.assign(&before, &ty) {
            return if is_as_general(&before, &ty) { before } else { ty };
        }
        // Where types may not be mixed, the check of literals reports it.
        Type::Dyn
    }

    fn map(&mut self, entries: &[(Expr, Expr, bool)]) -> Type {
        let (mut keys, mut values) = (None, None);
        for (key, value, is_optional) in entries {
            let ty = self.expr(key);
            keys = Some(self.joined(keys, ty));
            let ty = self.element(value, *is_optional);
            values = Some(self.joined(values, ty));
        }
        let keys = keys.unwrap_or_else(|| self.bindings.fresh());
        Type::map(keys, values.unwrap_or_else(|| self.bindings.fresh()))
    }

    fn structure(&mut self, expr: &Expr, name: &str, fields: &[Field]) -> Type {
        let Some(of) = self.env.structure(name.trim_start_matches('.')) else {
            return self.undeclared(expr.at, name);
        };
        self.meanings[expr.id] = Meaning::Struct(Arc::clone(&of));
        for field in fields {
            let ty = self.element(&field.value, field.is_optional);
            let Some(expected) = of.field(&field.name) else {
                self.issues.report(field.at, format!("undefined field '{}'", field.name));
                continue;
            };
            if !self.bindings.assign(expected, &ty) {
                let said =
                    format!("expected type of field '{}' is '{expected}' but provided type is '{ty}'", field.name);
                self.issues.report(field.at, said);
            }
        }
        Type::Struct(of)
    }

    fn fold(&mut self, fold: &Fold) -> Type {
        let (range, accu) = (self.expr(&fold.range), self.expr(&fold.init));
        let range = self.bindings.resolved(&range, false);
        let both = match &range {
            Type::List(element) if fold.vars.len() > 1 => [Type::Int, Type::clone(element)],
            Type::List(element) => [Type::clone(element), Type::Dyn],
            Type::Map(entry) => [entry.0.clone(), entry.1.clone()],
            open @ (Type::Dyn | Type::Error | Type::Param(_)) => {
                self.bindings.assign(&Type::Dyn, open);
                [Type::Dyn, Type::Dyn]
            }
            other => {
                let said = format!(
                    "expression of type '{other}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.issues.report(fold.range.at, said);
                [Type::Error, Type::Error]
            }
        };
        let outer = self.locals.len();
        self.locals.push((fold.accu.clone(), accu.clone()));
        self.locals.extend(fold.vars.iter().cloned().zip(both));
        for (expr, expected) in [(&fold.condition, &Type::Bool), (&fold.step, &accu)] {
            let ty = self.expr(expr);
            if !self.bindings.assign(expected, &ty) {
                self.mismatch(expr.at, expected, &ty);
            }
        }
        self.locals.truncate(outer + 1);
        let result = self.expr(&fold.result);
        self.locals.truncate(outer);
        self.bindings.resolved(&result, false)
    }
}
