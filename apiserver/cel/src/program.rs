//! A program: an expression whose names are resolved, ready to run as often as needed.

use std::collections::HashSet;

use crate::ast::Expr;
use crate::check::{Checked, Meaning};
use crate::code::{self, Code};
use crate::cost::estimate::Estimate;
use crate::meter::Meter;
use crate::run;
use crate::schema::Shape;
use crate::types::Type;
use crate::value::{Outcome, Value};

/// A program.
#[derive(Debug)]
pub struct Program {
    code: Code,
    returns: Type,
    variables: Vec<String>,
    used: HashSet<usize>,
    expr: Expr,
    checked: Checked,
}

impl Program {
    pub(crate) fn new(expr: Expr, checked: Checked, variables: Vec<String>) -> Program {
        let used = checked.meanings.iter().filter_map(|meaning| match meaning {
            Meaning::Variable(at) => Some(*at),
            _ => None,
        });
        Program {
            code: code::plan(&expr, &checked),
            returns: checked.types[expr.id].clone(),
            variables,
            used: used.collect(),
            expr,
            checked,
        }
    }

    /// The type of what it comes to.
    pub fn returns(&self) -> &Type {
        &self.returns
    }

    /// How many steps are below each other in it, by which a stack can be reckoned.
    pub fn depth(&self) -> usize {
        self.expr.depth
    }

    /// Whether it speaks of a variable.
    pub fn uses(&self, variable: &str) -> bool {
        self.used.iter().any(|at| self.variables[*at] == variable)
    }

    /// Whether it reads this field of a variable, by name.
    pub fn reads(&self, variable: &str, field: &str) -> bool {
        self.expr.node.reads(variable, field)
    }

    /// What running it costs at most, where all variables are of this schema.
    pub fn cost_max(&self, shape: &Shape) -> u64 {
        Estimate::new(&self.checked, shape).cost(&self.expr).max
    }

    /// Runs it with the values of the environment's variables, in their order.
    ///
    /// # Errors
    /// What went wrong, or that the meter is full.
    pub fn run<'a>(&self, variables: &[Value<'a>], meter: &mut Meter) -> Outcome<'a> {
        self.run_with(&|at| Ok(variables.get(at).cloned().unwrap_or_default()), meter)
    }

    /// The same with variables that are only made when they are needed, and may fail; told by their numbers.
    ///
    /// # Errors
    /// What went wrong, or that the meter is full.
    pub fn run_with<'a>(&self, variables: &dyn Fn(usize) -> Outcome<'a>, meter: &mut Meter) -> Outcome<'a> {
        run::run(&self.code, variables, meter)
    }
}
