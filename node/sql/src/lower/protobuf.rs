//! Calls of `protobuf_decode`, and of EMQX's `schema_decode`.

use std::sync::Arc;

use super::Lowered;
use super::names::Names;
use crate::parse::syntax::{Ast, Kind, Span};
use crate::plan::Expr;
use crate::protobuf::MessageRef;
use crate::{SyntaxError, Value};

impl Names {
    /// `None`: `name` is another function.
    pub fn protobuf_call(&mut self, name: &str, written: &[Ast], span: Span) -> Lowered<Option<Expr>> {
        let usage = |what: &str| Err(SyntaxError::new(span.start, what));
        let (payload, schema, message) = match (name, written) {
            ("protobuf_decode", [payload, schema, message])
            | ("schema_decode", [schema, payload, message]) => (payload, schema, message),
            ("protobuf_decode", _) => {
                return usage("expected protobuf_decode(payload, 'SCHEMA', 'pkg.Message')");
            }
            ("schema_decode", _) => {
                return usage(
                    "only Protobuf is supported: expected schema_decode('SCHEMA', payload, 'Message')",
                );
            }
            _ => return Ok(None),
        };
        let (schema, message) = (literal(schema, "schema")?, literal(message, "message")?);
        let payload = self.expression(payload)?;
        let decoder = format!("protobuf_decode {schema:?} {message:?}");
        let message = Arc::new(MessageRef::new(schema, message, span.start));
        self.message_types.push(message.clone());
        let call = Expr::Protobuf(payload.into(), message, span);
        Ok(Some(self.decode_once(&decoder, call)))
    }
}

/// The names are constant so that they can be checked up front, and so that a schema's users are known.
fn literal<'a>(argument: &'a Ast, what: &str) -> Lowered<&'a str> {
    match &argument.kind {
        Kind::Literal(Value::Text(text)) => Ok(text),
        _ => Err(SyntaxError::new(
            argument.span.start,
            format!("the {what} name must be a string in single quotes"),
        )),
    }
}
