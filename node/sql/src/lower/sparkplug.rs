//! Calls of `sparkplug_decode`.

use super::Lowered;
use super::names::Names;
use crate::SyntaxError;
use crate::parse::syntax::{Ast, Span};
use crate::plan::{Expr, Part};
use crate::val::Step;

impl Names {
    pub fn sparkplug_call(&mut self, written: &[Ast], span: Span) -> Lowered<Expr> {
        let [payload] = written else {
            return Err(SyntaxError::new(span.start, "expected sparkplug_decode(payload)"));
        };
        self.decodes_sparkplug = true;
        let payload = self.expression(payload)?;
        Ok(self.decode_once("sparkplug_decode", Expr::Sparkplug(payload.into(), span)))
    }
}

/// The span of the call, if `array` is `sparkplug_decode(…).metrics`.
pub fn metrics_call(array: &Expr, bound: &[Expr]) -> Option<Span> {
    let Expr::Get(decoded, parts) = array else { return None };
    let (Expr::Bound(number), [Part::Fixed(Step::Key(key))]) = (&**decoded, &**parts) else { return None };
    match bound[*number] {
        Expr::Sparkplug(_, span) if **key == *"metrics" => Some(span),
        _ => None,
    }
}
