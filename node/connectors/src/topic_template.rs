//! Topic templates in which text from a message cannot change the structure of the topic.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::str::FromStr;

use ::mqtt::{Properties, Property, tenant, topic};
use sql::{Row, Template, Value};

use crate::Item;

/// Characters of a value that an error quotes.
const QUOTED_CHARS_MAX: usize = 100;

/// How many topic levels a column may fill: the option [`TopicLevels::OPTION`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopicLevels {
    /// One, unless the value is known to be a topic: it is the whole template, part of the message's own topic, or the
    /// message's response topic.
    #[default]
    One,
    Any,
}

impl TopicLevels {
    pub const OPTION: &str = "topic_levels";
}

impl FromStr for TopicLevels {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "one" => Ok(Self::One),
            "any" => Ok(Self::Any),
            _ => Err("expected one or any"),
        }
    }
}

/// A template for the topic of a republished message.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicTemplate {
    template: Template,
    levels: TopicLevels,
    /// The literal text begins with `$`.
    is_reserved: bool,
    /// The literal text has `$tenant/`.
    names_tenant: bool,
    /// The tenant whose whole name follows that.
    fixed_tenant: Option<Box<str>>,
    /// It begins with `${tenant}`, which no client controls.
    begins_with_tenant: bool,
}

impl TopicTemplate {
    pub fn new(template: Template, levels: TopicLevels) -> Self {
        let empty = Row::default();
        let is_one_column = template.value(&empty).is_some();
        let literal = template.render_with(&empty, |_| Cow::Borrowed("\0"));
        let (is_reserved, names_tenant) = (literal.starts_with('$'), literal.contains(tenant::PREFIX));
        let only_tenant = Row(vec![("tenant".into(), Value::Text("\0".into()))]);
        let marked = template
            .render_with(&only_tenant, |value| Cow::Borrowed(if value == "\0" { value } else { "_" }));
        Self {
            template,
            begins_with_tenant: final_topic(&marked).starts_with('\0'),
            levels: if is_one_column { TopicLevels::Any } else { levels },
            is_reserved,
            names_tenant,
            fixed_tenant: literal
                .find(tenant::PREFIX)
                .and_then(|at| tenant::of_topic(&literal[at..]))
                .map(Into::into),
        }
    }

    /// The topic, if it is the same for all rows.
    pub fn fixed(&self) -> Option<String> {
        (!self.template.has_columns()).then(|| self.template.render(&Row::default()))
    }

    /// Whether all rows go to one tenant.
    pub fn has_fixed_tenant(&self) -> bool {
        self.fixed_tenant.is_some()
    }

    /// Renders a valid topic name.
    ///
    /// # Errors
    /// A column would add levels, a leading `$` or another tenant, or the result is not a valid topic name.
    pub fn render(&self, item: &Item) -> Result<String, String> {
        let offender = OnceCell::new();
        let name = self.template.render_with(&item.row, |value| {
            if self.levels == TopicLevels::One && value.contains('/') && !is_topic_of(item, value) {
                offender.get_or_init(|| quoted(value));
            }
            Cow::Borrowed(value)
        });
        let refuse = |why: &str| Err(format!("topic {}: {why}", quoted(&name)));
        if let Err(error) = topic::valid_new_name(&name, usize::MAX) {
            return refuse(&error.to_string());
        }
        // Comparing the first level keeps a message from `$events/` or `$SYS/` out of `$delayed/`.
        if name.starts_with('$') && !self.is_reserved && first_level(&name) != first_level(&item.topic) {
            return refuse("a column cannot add a leading $; if it is intended, write it in the template");
        }
        let is_foreign = |target| tenant::of_topic(&item.topic) != Some(target);
        if !self.names_tenant && tenant::of_topic(final_topic(&name)).is_some_and(is_foreign) {
            return refuse(
                "a column cannot select another tenant; if it is intended, write $tenant/ in the template",
            );
        }
        match offender.get() {
            None => Ok(name),
            Some(value) => refuse(&format!(
                "the value {value} would add topic levels; if that is intended, set the option {}=any",
                TopicLevels::OPTION
            )),
        }
    }

    /// As [`Self::render`], for a topic of this cluster. A tenant's row leaves that tenant only where the template's own
    /// text says so. A Response Topic is local to the tenant.
    ///
    /// # Errors
    /// As [`Self::render`], or a column would select a topic outside the row's tenant.
    pub fn render_confined(&self, item: &Item) -> Result<String, String> {
        let name = self.render(item)?;
        let (target, destination) = (final_topic(&name), tenant::of_topic(final_topic(&name)));
        let Some(own) = item.tenant.as_ref().filter(|own| destination != Some(own.name())) else {
            return Ok(name);
        };
        // No topic has a NUL, so it marks the bytes that come from columns.
        let masked = self.template.render_with(&item.row, |value| "\0".repeat(value.len()).into());
        let literal = &masked[name.len() - target.len()..];
        let is_intended = match destination {
            Some(other) => self.fixed_tenant.as_deref() == Some(other),
            None if self.names_tenant => false,
            None => self.begins_with_tenant || !literal.starts_with('\0'),
        };
        let is_reply =
            |property| matches!(property, Property::ResponseTopic(topic) if target.starts_with(topic));
        if is_intended {
            Ok(name)
        } else if !self.names_tenant && Properties::new(&item.properties).any(is_reply) {
            Ok(own.mount(&name))
        } else {
            Err(format!(
                "topic {}: a column cannot lead out of the tenant {own}; if it is intended, begin the template with \
                 fixed text",
                quoted(&name)
            ))
        }
    }
}

/// The topic on which a message is published in the end, if it is delayed.
pub fn final_topic(name: &str) -> &str {
    topic::delayed(name).and_then(Result::ok).map_or(name, |delay| delay.topic)
}

/// Whether the levels in `value` are ones that the message already has.
fn is_topic_of(item: &Item, value: &str) -> bool {
    let is_response_topic = |property| matches!(property, Property::ResponseTopic(topic) if topic == value);
    (value != "/" && item.topic.contains(value)) || Properties::new(&item.properties).any(is_response_topic)
}

fn first_level(name: &str) -> &str {
    name.split('/').next().unwrap_or_default()
}

fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use ::mqtt::encode;

    use super::TopicLevels::{Any, One};
    use super::*;

    #[test]
    fn columns_cannot_change_the_structure_of_a_topic() {
        let mut properties = Vec::new();
        encode::property(&mut properties, Property::ResponseTopic("reply/7")).expect("short");
        for (template, levels, own, value, expected) in [
            ("a/${v}/c", One, "s/1", "b", Ok("a/b/c")),
            ("a/${v}", One, "s/1", "$b", Ok("a/$b")),
            ("a/${v}/c", One, "s/1", "x/y", Err("topic_levels=any")),
            ("a/${v}/c", One, "s/1", "/", Err("topic_levels=any")),
            ("a/${v}/c", Any, "s/1", "x/y", Ok("a/x/y/c")),
            ("${v}", One, "s/1", "x/y", Ok("x/y")),
            ("site/${v}", One, "s/1", "s/1", Ok("site/s/1")),
            ("x/${v}", One, "site-1/orders/7", "orders/7", Ok("x/orders/7")),
            ("site/${v}", One, "s/1", "reply/7", Ok("site/reply/7")),
            ("a/${v}", Any, "s/1", "#", Err("wildcard")),
            ("a/${v}", One, "s/1", "b+", Err("wildcard")),
            ("${v}", Any, "s/1", "$delayed/9/x", Err("leading $")),
            ("${v}/9/x", One, "s/1", "$delayed", Err("leading $")),
            ("${v}", One, "$events/connected", "$delayed/9/x", Err("leading $")),
            ("${v}", One, "$aws/things/a", "$aws/things/b", Ok("$aws/things/b")),
            ("${v}", One, "$tenant/a/s", "$tenant/a/t", Ok("$tenant/a/t")),
            ("${v}", One, "$tenant/a/s", "$tenant/b/t", Err("another tenant")),
            ("$delayed/9/${v}", Any, "$tenant/a/s", "$tenant/b/t", Err("another tenant")),
            ("$tenant/${v}/t", One, "s/1", "b", Ok("$tenant/b/t")),
            ("$delayed/${v}/x", One, "s/1", "9", Ok("$delayed/9/x")),
            ("$delayed/${v}/x", One, "s/1", "9/y", Err("topic_levels=any")),
        ] {
            let item = Item {
                topic: own.into(),
                properties: properties.clone().into(),
                row: Row(vec![("v".into(), Value::Text(value.into()))]),
                ..Item::default()
            };
            let rendered =
                TopicTemplate::new(Template::parse(template).expect(template), levels).render(&item);
            match expected {
                Ok(name) => assert_eq!(rendered.as_deref(), Ok(name)),
                Err(cause) => {
                    assert!(rendered.as_ref().is_err_and(|why| why.contains(cause)), "{rendered:?}")
                }
            }
        }
    }

    #[test]
    fn only_the_template_can_lead_out_of_a_tenant() {
        let mut properties = Vec::new();
        encode::property(&mut properties, Property::ResponseTopic("reply/7")).expect("short");
        for (template, value, expected) in [
            ("${v}", "reply/7", Some("$tenant/a/reply/7")),
            ("${v}/done", "reply/7", Some("$tenant/a/reply/7/done")),
            ("$delayed/9/${v}", "reply/7", Some("$delayed/9/$tenant/a/reply/7")),
            ("${v}", "plant/valve", None),
            ("${v}", "a/valve", None),
            ("${v}/valve", "plant", None),
            ("$delayed/${v}/$tenant/a/x", "9/plant", None),
            ("$tenant/${v}/x", "b", None),
            ("$tenant/${v}/x", "", None),
            ("$tenant/b${v}/x", "", None),
            ("$tenant/${v}/x", "a", Some("$tenant/a/x")),
            ("$tenant/b/${v}", "x", Some("$tenant/b/x")),
            ("alerts/${v}", "x", Some("alerts/x")),
            ("${v}/alerts", "a", None),
            ("${tenant}/${v}", "x", Some("a/x")),
        ] {
            for topic in ["$tenant/a/s", "$events/message_acked"] {
                let (tenant, properties) = ("a".parse().ok(), properties.clone().into());
                let row = Row([("v", value), ("tenant", "a")]
                    .map(|(name, text)| (name.into(), Value::Text(text.into())))
                    .into());
                let item = Item { topic: topic.into(), tenant, properties, row, ..Item::default() };
                let rendered = TopicTemplate::new(Template::parse(template).expect(template), Any)
                    .render_confined(&item);
                assert_eq!(rendered.as_deref().ok(), expected, "{template} with {value:?}");
            }
        }
    }
}
