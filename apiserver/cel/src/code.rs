//! What a program does, step by step: names are numbers, functions are found, and what never changes is made once.

use std::sync::Arc;

use fairlead_kinds::check::pattern::Matcher;

use crate::ast::{Expr, Fold as Folding, Literal, Node};
use crate::check::{Checked, Meaning};
use crate::library::{Function, regex};
use crate::types::Struct;
use crate::value::{Key, Map, Text, Value};

#[derive(Debug)]
pub(crate) enum Code {
    Constant(Value<'static>),
    /// Of the environment.
    Variable(usize),
    /// Of a fold; counted from the outermost.
    Local(usize),
    Select(Box<Code>, String),
    Has(Box<Code>, String),
    OptionalSelect(Box<Code>, String),
    And(Box<[Code; 2]>),
    Or(Box<[Code; 2]>),
    Conditional(Box<[Code; 3]>),
    /// True unless it is false: an error does not end a fold.
    NotFalse(Box<Code>),
    /// The first if it is something, otherwise the second; whether the first is unwrapped.
    OptionalOr(Box<[Code; 2]>, bool),
    Call {
        function: &'static Function,
        id: &'static str,
        args: Vec<Code>,
    },
    /// A call of `matches`, `find` or `findAll` whose regular expression is a literal.
    Match {
        function: &'static str,
        id: &'static str,
        matcher: Box<Matcher>,
        args: Vec<Code>,
    },
    List(Vec<(Code, bool)>),
    Map(Vec<(Code, Code, bool)>),
    Struct(Arc<Struct>, Vec<(String, Code, bool)>),
    Fold(Box<Fold>),
}

#[derive(Debug)]
pub(crate) struct Fold {
    pub(crate) range: Code,
    pub(crate) init: Code,
    pub(crate) condition: Code,
    pub(crate) step: Code,
    pub(crate) result: Code,
    /// One variable or two.
    pub(crate) vars: usize,
}

struct Planner<'c> {
    checked: &'c Checked,
    locals: Vec<&'c str>,
}

pub(crate) fn plan(expr: &Expr, checked: &Checked) -> Code {
    Planner { checked, locals: Vec::new() }.code(expr)
}

fn constant(literal: &Literal) -> Value<'static> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(truth) => Value::Bool(*truth),
        Literal::Int(number) => Value::Int(*number),
        Literal::Uint(number) => Value::Uint(*number),
        Literal::Double(number) => Value::Double(*number),
        Literal::String(text) => Value::String(Text::Shared(Arc::clone(text))),
        Literal::Bytes(bytes) => Value::Bytes(Arc::clone(bytes)),
    }
}

impl<'c> Planner<'c> {
    fn boxed(&mut self, expr: &'c Expr) -> Box<Code> {
        Box::new(self.code(expr))
    }

    fn code(&mut self, expr: &'c Expr) -> Code {
        match &self.checked.meanings[expr.id] {
            Meaning::Variable(at) => return Code::Variable(*at),
            Meaning::Type(ty) => return Code::Constant(Value::Type(ty.clone())),
            _ => {}
        }
        match &expr.node {
            Node::Literal(literal) => Code::Constant(constant(literal)),
            Node::Ident(name) => {
                let at = self.locals.iter().rposition(|local| local == name);
                at.map_or(Code::Constant(Value::Null), Code::Local)
            }
            Node::Select { operand, field, is_test: true } => Code::Has(self.boxed(operand), field.clone()),
            Node::Select { operand, field, .. } => Code::Select(self.boxed(operand), field.clone()),
            Node::Call { target, args, .. } => self.call(expr, target.as_deref(), args),
            Node::List(elements) => {
                let elements: Vec<_> =
                    elements.iter().map(|(each, is_optional)| (self.code(each), *is_optional)).collect();
                let constants = elements.iter().map(|(each, is_optional)| match each {
                    Code::Constant(value) if !is_optional => Some(value.clone()),
                    _ => None,
                });
                // An empty one is what folds begin with, and is paid for.
                match constants.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()) {
                    Some(constants) => Code::Constant(Value::list(constants)),
                    None => Code::List(elements),
                }
            }
            Node::Map(entries) => self.map(entries),
            Node::Struct { fields, .. } => {
                let fields =
                    fields.iter().map(|field| (field.name.clone(), self.code(&field.value), field.is_optional));
                let fields = fields.collect();
                match &self.checked.meanings[expr.id] {
                    Meaning::Struct(of) => Code::Struct(Arc::clone(of), fields),
                    _ => Code::Constant(Value::Null),
                }
            }
            Node::Fold(fold) => self.fold(fold),
        }
    }

    fn map(&mut self, entries: &'c [(Expr, Expr, bool)]) -> Code {
        let entries: Vec<_> =
            entries.iter().map(|(key, value, is_optional)| (self.code(key), self.code(value), *is_optional)).collect();
        let constants = entries.iter().map(|entry| match entry {
            (Code::Constant(key), Code::Constant(value), false) => Some((Key::new(key)?, value.clone())),
            _ => None,
        });
        match constants.collect::<Option<std::collections::BTreeMap<_, _>>>() {
            Some(constants) if !constants.is_empty() && constants.len() == entries.len() => {
                Code::Constant(Value::Map(Map::made(constants)))
            }
            _ => Code::Map(entries),
        }
    }

    fn call(&mut self, expr: &'c Expr, target: Option<&'c Expr>, args: &'c [Expr]) -> Code {
        let Meaning::Call { function, overloads, has_target } = &self.checked.meanings[expr.id] else {
            return match args {
                [operand, Expr { node: Node::Literal(Literal::String(field)), .. }] => {
                    Code::OptionalSelect(self.boxed(operand), (**field).to_owned())
                }
                _ => Code::Constant(Value::Null),
            };
        };
        let codes: Vec<Code> =
            target.filter(|_| *has_target).into_iter().chain(args).map(|arg| self.code(arg)).collect();
        if let Some(at) = regex::argument(function.name, *has_target).map(|at| at + usize::from(*has_target))
            && let Some(Code::Constant(Value::String(text))) = codes.get(at)
            && let Ok(matcher) = Matcher::new(text)
        {
            return Code::Match { function: function.name, id: overloads[0], matcher: matcher.into(), args: codes };
        }
        let codes = match (function.name, <[Code; 2]>::try_from(codes)) {
            ("_&&_", Ok(both)) => return Code::And(both.into()),
            ("_||_", Ok(both)) => return Code::Or(both.into()),
            ("or", Ok(both)) => return Code::OptionalOr(both.into(), false),
            ("orValue", Ok(both)) => return Code::OptionalOr(both.into(), true),
            ("@in", Ok([value, all @ Code::Constant(Value::List(_))])) => {
                return Code::Call { function, id: "in_constants", args: vec![value, all] };
            }
            (_, Ok(both)) => Vec::from(both),
            (_, Err(codes)) => codes,
        };
        let codes = match (function.name, <[Code; 3]>::try_from(codes)) {
            ("_?_:_", Ok(all)) => return Code::Conditional(all.into()),
            (_, Ok(all)) => Vec::from(all),
            (_, Err(codes)) => codes,
        };
        match (function.name, <[Code; 1]>::try_from(codes)) {
            ("@not_strictly_false", Ok([of])) => Code::NotFalse(of.into()),
            (name, Ok([Code::Constant(value)])) if is_conversion(name) => match (function.native)(&mut [value.clone()])
            {
                Ok(converted) => Code::Constant(converted),
                Err(_) => Code::Call { function, id: overloads[0], args: vec![Code::Constant(value)] },
            },
            (_, Ok(one)) => Code::Call { function, id: overloads[0], args: one.into() },
            (_, Err(args)) => Code::Call { function, id: overloads[0], args },
        }
    }

    fn fold(&mut self, fold: &'c Folding) -> Code {
        let (range, init, outer) = (self.code(&fold.range), self.code(&fold.init), self.locals.len());
        self.locals.push(&fold.accu);
        self.locals.extend(fold.vars.iter().map(String::as_str));
        let (condition, step) = (self.code(&fold.condition), self.code(&fold.step));
        self.locals.truncate(outer + 1);
        let result = self.code(&fold.result);
        self.locals.truncate(outer);
        Code::Fold(Box::new(Fold { range, init, condition, step, result, vars: fold.vars.len() }))
    }
}

fn is_conversion(function: &str) -> bool {
    matches!(
        function,
        "bool" | "bytes" | "double" | "duration" | "dyn" | "int" | "string" | "timestamp" | "type" | "uint"
    )
}
