//! What a greedy user does: a few crowds of like clients, each described by one choice per dimension. The search and the
//! shrinker know only this table, not what the choices mean.

use std::fmt::{self, Display};
use std::str::FromStr;

use cluster_tests::attack::Rng;

/// The descriptors of the load and of one node must fit into 20,000.
const CLIENTS_MAX: usize = 12_000;
/// What the clients of a crowd may have ready to send. It bounds the memory of the load, not of the node.
const CROWD_BYTES_MAX: usize = 400 << 20;
const CROWDS_MAX: usize = 3;

struct Dimension {
    name: &'static str,
    /// The chance that a drawn crowd has another choice than the first. 0: only [`VARIANTS`] set it.
    percent: usize,
    /// The first is the simplest. Numbers ascend.
    choices: &'static [&'static str],
}

impl Dimension {
    const fn new(name: &'static str, percent: usize, choices: &'static [&'static str]) -> Self {
        Self { name, percent, choices }
    }

    fn is_scalable(&self) -> bool {
        self.choices[0].parse::<usize>().is_ok()
    }
}

/// In topics and filters, `N` is the client's number, and `K` cycles through `topics`. `padding` lengthens `K`
/// and the additional filters.
const DIMENSIONS: &[Dimension] = &[
    Dimension::new("clients", 75, &["1", "10", "200", "1000", "4000", "9000"]),
    Dimension::new("start", 30, &["early", "late"]),
    Dimension::new("node", 35, &["follower", "leader"]),
    Dimension::new("transport", 20, &["tcp", "ws", "tls", "wss"]),
    Dimension::new("protocol", 25, &["v5", "v311"]),
    Dimension::new("session", 55, &["clean", "persistent", "expiring"]),
    Dimension::new("user", 20, &["shared", "own"]),
    Dimension::new("will", 20, &["none", "plain", "retained", "delayed"]),
    Dimension::new(
        "subscribe",
        65,
        &[
            "none",
            "site/0/status",
            "site/N/status",
            "site/+/status",
            "site/#",
            "site/+/cmd/N",
            "+/N/+/#",
            "$share/all/site/#",
            "$share/N/site/#",
            "$presence/clients/+",
            "$presence/users/+",
            "$stream/log@earliest",
            "$queue/jobs",
        ],
    ),
    Dimension::new("filters", 20, &["1", "10", "100", "1000"]),
    Dimension::new("padding", 15, &["0", "100", "1000", "10000"]),
    Dimension::new("subscribe_qos", 35, &["qos1", "qos0", "qos2"]),
    Dimension::new("reading", 50, &["prompt", "slow", "unacknowledged", "stalled"]),
    Dimension::new("socket", 30, &["default", "narrow"]),
    Dimension::new(
        "publish",
        45,
        &[
            "none",
            "site/0/status",
            "site/N/status",
            "site/K/status",
            "$delayed/2/site/K/status",
            "log/K",
            "jobs/K",
            "flow/K",
        ],
    ),
    Dimension::new("topics", 80, &["1", "100", "4000", "9000", "100000"]),
    Dimension::new("bytes", 70, &["16", "1000", "10000", "100000", "900000"]),
    Dimension::new("qos", 35, &["qos1", "qos0", "qos2"]),
    Dimension::new("retain", 35, &["no", "yes"]),
    Dimension::new("property", 25, &["none", "expiry", "user", "response", "alias", "msg-id"]),
    Dimension::new("window", 60, &["1", "10", "100"]),
    Dimension::new("pace", 25, &["flood", "steady", "once"]),
    Dimension::new("churn", 20, &["none", "resubscribe", "unsubscribe", "ping", "reconnect", "takeover"]),
    Dimension::new("leave", 45, &["never", "reset", "half", "disconnect", "will", "shutdown"]),
    Dimension::new(
        "api",
        12,
        &["none", "publish", "clients", "subscriptions", "retained", "users", "bans", "rules", "events"],
    ),
    // These apply to the whole workload if any crowd has them.
    Dimension::new("tenant", 15, &["no", "yes"]),
    Dimension::new("spare_disk", 4, &["normal", "slow"]),
    Dimension::new("state", 0, &["empty", "full"]),
    Dimension::new("operation", 0, &["none", "backup", "archive", "groups", "rollout", "export", "flows"]),
    Dimension::new("bystander", 0, &["separate", "greedy"]),
];

/// The choices that a seed adds to its crowds. Seeds cycle through the three lists, and through each list, so that a
/// short range covers all of them. No random number is consumed, so a new variant changes no seed's crowds.
const VARIANTS: [&[&str]; 3] = [
    &["state=full operation=groups", "state=full operation=backup", "state=full operation=archive"],
    &["bystander=greedy"],
    &["operation=rollout", "operation=export", "operation=flows", ""],
];

/// The index of its choice in each of the [`DIMENSIONS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crowd([usize; DIMENSIONS.len()]);

fn position(name: &str) -> Option<usize> {
    DIMENSIONS.iter().position(|dimension| dimension.name == name)
}

impl Crowd {
    fn draw(rng: &mut Rng) -> Self {
        Self(std::array::from_fn(|at| {
            let Dimension { percent, choices, .. } = DIMENSIONS[at];
            if percent > 0 && rng.chance(percent) { 1 + rng.below(choices.len() - 1) } else { 0 }
        }))
    }

    pub fn choice(&self, name: &str) -> &'static str {
        let at = position(name).expect("a dimension");
        DIMENSIONS[at].choices[self.0[at]]
    }

    pub fn number(&self, name: &str) -> usize {
        self.choice(name).parse().expect("a scalable dimension")
    }

    /// Applies choices of the form `NAME=CHOICE NAME=CHOICE`.
    fn set(&mut self, text: &str) -> Result<(), String> {
        for word in text.split_whitespace() {
            let (name, choice) = word.split_once('=').ok_or(format!("write {word:?} as NAME=CHOICE"))?;
            let names = || DIMENSIONS.iter().map(|dimension| dimension.name).collect::<Vec<_>>().join(", ");
            let at = position(name).ok_or_else(|| format!("{name:?} is none of {}", names()))?;
            let choices = DIMENSIONS[at].choices;
            let found = choices.iter().position(|known| *known == choice);
            self.0[at] = found.ok_or_else(|| format!("{name} is one of {}", choices.join(", ")))?;
        }
        Ok(())
    }

    fn fits(&self) -> bool {
        let sends = self.choice("publish") != "none" || self.choice("will") != "none";
        let message = if sends { self.number("bytes") } else { 0 };
        let filters = self.number("filters") * (self.number("padding") + 32);
        self.number("clients") * (message + filters) <= CROWD_BYTES_MAX
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload(pub Vec<Crowd>);

impl Workload {
    /// Draws the crowds from `rng`, and adds the seed's variant.
    pub fn of_seed(seed: u64, rng: &mut Rng) -> Self {
        let mut workload = Self::draw(rng);
        let variants = VARIANTS[seed as usize % VARIANTS.len()];
        let variant = variants[seed as usize / VARIANTS.len() % variants.len()];
        workload.0[0].set(variant).expect("a valid variant");
        if workload.has("bystander", "greedy") {
            workload.0.iter_mut().for_each(|crowd| crowd.set("user=shared").expect("a valid choice"));
        }
        workload
    }

    fn draw(rng: &mut Rng) -> Self {
        loop {
            let workload = Self((0..=rng.below(CROWDS_MAX)).map(|_| Crowd::draw(rng)).collect());
            let has = |name| workload.0.iter().any(|crowd| crowd.choice(name) != "none");
            if workload.fits() && has("publish") && has("subscribe") {
                return workload;
            }
        }
    }

    /// The same, with the greedy user and the bystander in a tenant each.
    pub fn in_tenants(mut self) -> Self {
        self.0[0].set("tenant=yes").expect("a valid choice");
        self
    }

    /// Whether any crowd has this choice.
    pub fn has(&self, name: &str, choice: &str) -> bool {
        self.0.iter().any(|crowd| crowd.choice(name) == choice)
    }

    /// Flows always get tenants: outside one, each flow is an owner with its own share.
    pub fn has_tenants(&self) -> bool {
        self.has("tenant", "yes") || self.has("operation", "flows")
    }

    pub fn operation(&self) -> Option<&'static str> {
        self.0.iter().map(|crowd| crowd.choice("operation")).find(|choice| *choice != "none")
    }

    /// The number of peers that the bystander shares a fair queue with: the clients of its own user, or else the users
    /// outside tenants.
    pub fn competitors(&self) -> usize {
        let competes = |crowd: &&Crowd| match crowd.choice("user") {
            "shared" => self.has("bystander", "greedy"),
            _ => self.has("bystander", "greedy") || !self.has_tenants(),
        };
        self.0.iter().filter(competes).map(|crowd| crowd.number("clients")).sum()
    }

    fn fits(&self) -> bool {
        let clients: usize = self.0.iter().map(|crowd| crowd.number("clients")).sum();
        clients <= CLIENTS_MAX && self.0.iter().all(Crowd::fits)
    }

    /// A variant that goes further: two of its numbers grow, or it makes another choice.
    pub fn pushed(&self, rng: &mut Rng) -> Self {
        let drawn = DIMENSIONS.iter().take_while(|dimension| dimension.percent > 0).count();
        loop {
            let mut pushed = self.clone();
            for _ in 0..2 {
                let (crowd, at) = (rng.below(self.0.len()), rng.below(drawn));
                let (dimension, choice) = (&DIMENSIONS[at], &mut pushed.0[crowd].0[at]);
                if dimension.is_scalable() {
                    *choice = (*choice + 1).min(dimension.choices.len() - 1);
                } else if rng.chance(dimension.percent / 2) {
                    *choice = rng.below(dimension.choices.len());
                }
            }
            if pushed != *self && pushed.fits() {
                return pushed;
            }
        }
    }

    fn with(&self, crowd: usize, at: usize, choice: usize) -> Self {
        let mut changed = self.clone();
        changed.0[crowd].0[at] = choice;
        changed
    }

    /// Removes crowds, resets choices and lowers numbers for as long as the result `still_fails`.
    pub fn shrunk(mut self, mut still_fails: impl FnMut(&Self) -> bool) -> Self {
        for crowd in (0..self.0.len()).rev() {
            let mut fewer = self.clone();
            fewer.0.remove(crowd);
            if !fewer.0.is_empty() && still_fails(&fewer) {
                self = fewer;
            }
        }
        let cells: Vec<_> =
            (0..self.0.len()).flat_map(|crowd| (0..DIMENSIONS.len()).map(move |at| (crowd, at))).collect();
        for &(crowd, at) in &cells {
            let reset = self.with(crowd, at, 0);
            if reset != self && still_fails(&reset) {
                self = reset;
            }
        }
        for (crowd, at) in cells.into_iter().filter(|(_, at)| DIMENSIONS[*at].is_scalable()) {
            while self.0[crowd].0[at] > 1 {
                let lower = self.with(crowd, at, self.0[crowd].0[at] - 1);
                if !still_fails(&lower) {
                    break;
                }
                self = lower;
            }
        }
        self
    }
}

/// `clients=200 publish=site/N/status; subscribe=site/#`. Defaults are left out, except for `clients`.
impl Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |crowd: &Crowd| {
            let set = DIMENSIONS
                .iter()
                .zip(crowd.0)
                .filter(|(dimension, at)| *at > 0 || dimension.name == "clients");
            set.map(|(dimension, at)| format!("{}={}", dimension.name, dimension.choices[at]))
                .collect::<Vec<_>>()
                .join(" ")
        };
        f.write_str(&self.0.iter().map(describe).collect::<Vec<_>>().join("; "))
    }
}

impl FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |text: &str| {
            let mut crowd = Crowd([0; DIMENSIONS.len()]);
            crowd.set(text).map(|()| crowd)
        };
        text.split(';').map(parse).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_replays_its_workload() {
        for seed in 0..200 {
            let rng = &mut Rng::new(seed, 0);
            let workload = Workload::of_seed(seed, rng).pushed(rng);
            assert!(workload.fits());
            assert_eq!(workload.to_string().parse(), Ok(workload));
        }
        assert_eq!("retain=maybe".parse::<Workload>(), Err("retain is one of no, yes".into()));
    }

    fn of_seed(seed: u64) -> Workload {
        Workload::of_seed(seed, &mut Rng::new(seed, 0))
    }

    #[test]
    fn thirty_seeds_split_into_thirds_and_cover_every_operation() {
        let count = |name, choice| (1..=30).filter(|seed| of_seed(*seed).has(name, choice)).count();
        assert_eq!(count("state", "full"), 10);
        assert_eq!(count("bystander", "greedy"), 10);
        for operation in DIMENSIONS[position("operation").expect("a dimension")].choices {
            assert!(count("operation", operation) >= 2, "{operation}");
        }
    }

    /// Recorded seeds are regression tests only while they keep their meaning.
    #[test]
    fn a_seed_keeps_its_crowds() {
        let crowd = "clients=1 will=plain subscribe=site/0/status reading=unacknowledged publish=site/N/status \
                     topics=4000 bytes=1000 window=10 leave=will";
        assert_eq!(of_seed(26).to_string(), format!("{crowd} operation=rollout"));
    }

    #[test]
    fn shrinking_keeps_only_what_the_failure_needs() {
        let workload = "clients=10 will=plain; clients=9000 retain=yes bytes=1000 transport=ws; api=bans";
        let fails = |workload: &Workload| {
            workload.0.iter().any(|crowd| crowd.choice("retain") == "yes" && crowd.number("clients") >= 200)
        };
        let shrunk = workload.parse::<Workload>().expect("valid").shrunk(fails);
        assert_eq!(shrunk.to_string(), "clients=200 retain=yes");
    }
}
