//! Guarded topics, whose readers gain and lose access while messages are published.

mod operator;
mod reader;

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::{FutureExt, LocalBoxFuture};

use super::cast::GUARDED_PUBLISHERS;
use super::{Stage, publisher};
use crate::rights::Denied;
use crate::rng::Rng;
use crate::scenario::Scenario;

type Actor = LocalBoxFuture<'static, turmoil::Result>;

/// What the operators have told the readers.
#[derive(Default)]
struct Known {
    has_rules: Cell<bool>,
    /// The latest generation of the reused username.
    generation: Cell<u64>,
}

/// Returns the clients, and how many of them finish.
pub fn clients(scenario: &Scenario, mut stage: impl FnMut() -> Stage) -> (Vec<Actor>, usize) {
    let known = Rc::new(Known::default());
    let mut rng = stage().rng;
    let mut actors = vec![
        operator::mistype_rules(known.clone(), stage()).boxed_local(),
        operator::change_membership(stage()).boxed_local(),
        operator::reuse_name(known.clone(), stage()).boxed_local(),
        publisher::qos0(GUARDED_PUBLISHERS[0], stage()).boxed_local(),
        publisher::qos1(GUARDED_PUBLISHERS[1], stage()).boxed_local(),
    ];
    // A new cluster renumbers deliveries at QoS 2.
    if scenario.refounding.is_none() {
        actors.push(publisher::qos2(GUARDED_PUBLISHERS[2], stage()).boxed_local());
    }
    if rng.chance(50) {
        actors.push(reader::intrude(stage()).boxed_local());
    }
    for reader in reader::TRANSIENT.into_iter().filter(|_| rng.chance(60)) {
        actors.push(reader.run(known.clone(), stage()).boxed_local());
    }
    let mortal = actors.len();
    actors.extend(reader::PERMANENT.map(|reader| reader.run(known.clone(), stage()).boxed_local()));
    (actors, mortal)
}

/// What a mistyped rule or a weaker token leaves out.
fn draw_denial(rng: &mut Rng) -> Denied {
    if rng.chance(50) { Denied::Everything } else { Denied::Topic(rng.pick(&GUARDED_PUBLISHERS)) }
}
