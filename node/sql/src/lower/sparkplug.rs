//! Calls of `sparkplug_decode`.

use super::Lowered;
use super::names::Names;
use crate::SyntaxError;
use crate::parse::syntax::{Ast, Span};
use crate::plan::Expr;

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
