//! Attributes a flow's dead letters to their publishers, so that one of them cannot stall the flow for the others.

use std::collections::BTreeMap;

use accounting::Owner;

use super::Arrival;

/// Bounds the error of a count to 3 % of all dead letters, however many publishers there are.
const COUNTERS: usize = 32;
/// Beyond this many offending client IDs, letters count for the user alone. Otherwise a user could use up the exemption
/// with one client ID after another.
const OFFENDING_CLIENTS_MAX: usize = 3;

/// Finds the *offenders*: client IDs and users that have filled two thirds of the limit. A failure that is spread more
/// evenly is the target's or the statement's, unless it is tenants': then the largest of those is an offender.
///
/// The result depends only on the sequence of letters, so nodes agree on it without replicating it.
#[derive(Clone, Debug)]
pub struct DeadLetterShares {
    limit: u64,
    total: u64,
    /// The letters of removed tenants.
    retired: u64,
    /// A letter was stored beyond the limit.
    has_overflowed: bool,
    clients: HeavyHitters,
    /// Without the letters of offending clients, so that one broken device does not incriminate its fleet.
    users: HeavyHitters,
    /// The letters of each tenant that is not an offender, and of each that is.
    tenants: BTreeMap<Owner, u64>,
    offending_tenants: BTreeMap<Owner, u64>,
}

impl DeadLetterShares {
    pub fn new(limit: u64) -> Self {
        let counters = HeavyHitters { threshold: limit / 3 * 2, counts: Vec::new() };
        Self {
            limit,
            total: 0,
            retired: 0,
            has_overflowed: false,
            clients: counters.clone(),
            users: counters,
            tenants: BTreeMap::new(),
            offending_tenants: BTreeMap::new(),
        }
    }

    /// Adds the next dead letter, which takes `bytes`.
    pub fn add(&mut self, letter: &Arrival, bytes: u64) {
        self.has_overflowed |= self.total >= self.limit + self.retired;
        self.total += bytes;
        let tenant = letter.tenant().map(|name| Owner::Tenant(name.into()));
        if let Some(held) = tenant.as_ref().and_then(|tenant| self.offending_tenants.get_mut(tenant)) {
            *held += bytes;
            return;
        }
        if let Some(tenant) = tenant {
            *self.tenants.entry(tenant).or_default() += bytes;
        }
        self.charge_publisher(letter, bytes);
        while self.total >= self.limit + self.exempt_bytes(Contention::ALL) && self.blame_largest_tenant() {}
    }

    /// Adds a letter of a tenant that was removed since. It must count against neither a namesake nor the other tenants.
    pub fn add_retired(&mut self, bytes: u64) {
        self.total += bytes;
        self.retired += bytes;
    }

    pub fn retired_bytes(&self) -> u64 {
        self.retired
    }

    /// Returns false if tenants have too few of the letters to be the cause.
    fn blame_largest_tenant(&mut self) -> bool {
        let is_in = |owner: &Owner, tenant: &Owner| *owner.outermost() == *tenant;
        let offenders: Vec<_> = self.clients.above_threshold().chain(self.users.above_threshold()).collect();
        let counted = self.tenants.iter().map(|(tenant, held)| {
            let exempt = offenders.iter().filter(|(owner, _)| is_in(owner, tenant)).map(|(_, bytes)| bytes);
            (held.saturating_sub(exempt.sum()), tenant)
        });
        let are_many = counted.clone().map(|(bytes, _)| bytes).sum::<u64>() > self.limit / 3;
        let Some(largest) = counted.max().filter(|_| are_many).map(|(_, tenant)| tenant.clone()) else {
            return false;
        };
        for counters in [&mut self.clients, &mut self.users] {
            counters.counts.retain(|(owner, _)| !is_in(owner, &largest));
        }
        self.offending_tenants.extend(self.tenants.remove_entry(&largest));
        true
    }

    fn charge_publisher(&mut self, letter: &Arrival, bytes: u64) {
        // The API and flows can be refused only as part of a tenant.
        let Some(client) = letter.client() else { return };
        let user = letter.username.as_deref().map(|user| Owner::User(user.into()));
        if let Some(user) = &user
            && self.clients.above_threshold().count() >= OFFENDING_CLIENTS_MAX
            && self.offender(client, None).is_none()
        {
            self.users.add(user.clone(), bytes);
            return;
        }
        let held = self.clients.add(Owner::Client(client.into()), bytes);
        let Some(user) = user else { return };
        if held <= self.clients.threshold {
            self.users.add(user, bytes);
        } else if held - bytes <= self.clients.threshold {
            self.users.subtract(&user, held - bytes);
        }
    }

    pub fn offenders(&self) -> impl Iterator<Item = &Owner> {
        let publishers = self.clients.above_threshold().chain(self.users.above_threshold());
        publishers.map(|(owner, _)| owner).chain(self.offending_tenants.keys())
    }

    pub fn offending_tenant(&self, name: Option<&str>) -> Option<&Owner> {
        self.offending_tenants.get_key_value(&Owner::Tenant(name?.into())).map(|(tenant, _)| tenant)
    }

    /// The offender that a publisher is, or belongs to.
    pub fn offender(&self, client: &str, user: Option<&str>) -> Option<&Owner> {
        self.offenders().find(|owner| match owner {
            Owner::User(name) => user == Some(&**name),
            Owner::Client(id) => **id == *client,
            _ => false,
        })
    }

    /// The bytes that do not count against the limit. An offender that has the flow to itself stalls nobody else, so it
    /// gets no exemption.
    pub fn exempt_bytes(&self, contention: Contention) -> u64 {
        [(&self.clients, contention.clients), (&self.users, contention.owners)]
            .into_iter()
            .filter(|(_, is_contended)| *is_contended || self.has_overflowed)
            .flat_map(|(counters, _)| counters.above_threshold())
            .map(|(_, bytes)| bytes)
            .chain(self.offending_tenants.values().filter(|_| contention.tenants || self.has_overflowed))
            .chain([&self.retired])
            .sum()
    }
}

/// A weighted Misra-Gries summary. Its counts are lower bounds, and exact from the threshold on.
#[derive(Clone, Debug)]
struct HeavyHitters {
    threshold: u64,
    counts: Vec<(Owner, u64)>,
}

impl HeavyHitters {
    /// Returns the owner's count.
    fn add(&mut self, owner: Owner, mut bytes: u64) -> u64 {
        if let Some((_, count)) = self.counts.iter_mut().find(|(other, _)| *other == owner) {
            *count += bytes;
            return *count;
        }
        if self.counts.len() >= COUNTERS {
            let least = self.counts.iter().map(|(_, count)| *count).fold(bytes.min(self.threshold), u64::min);
            for (_, count) in self.counts.iter_mut().filter(|(_, count)| *count <= self.threshold) {
                *count -= least;
            }
            self.counts.retain(|(_, count)| *count > 0);
            bytes -= least;
        }
        if bytes > 0 {
            self.counts.push((owner, bytes));
        }
        bytes
    }

    fn subtract(&mut self, owner: &Owner, bytes: u64) {
        if let Some((_, count)) = self.counts.iter_mut().find(|(other, _)| other == owner) {
            *count = count.saturating_sub(bytes);
        }
    }

    fn above_threshold(&self) -> impl Iterator<Item = &(Owner, u64)> {
        self.counts.iter().filter(|(_, count)| *count > self.threshold)
    }
}

/// Whether a flow is known to serve several client IDs, several owners, and several tenants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contention {
    pub clients: bool,
    pub owners: bool,
    pub tenants: bool,
}

impl Contention {
    pub const ALL: Self = Self { clients: true, owners: true, tenants: true };
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::{arrival, message};

    fn from(client: &str, user: Option<&str>) -> Arrival {
        let message = message("t", "p").with_publisher(client);
        Arrival { username: user.map(Into::into), ..arrival(message) }
    }

    /// Fills the limit with 1,000 letters.
    fn filled(letter: impl Fn(usize) -> Arrival) -> DeadLetterShares {
        let mut shares = DeadLetterShares::new(100_000);
        (0..1_000).for_each(|number| shares.add(&letter(number), 100));
        shares
    }

    #[test]
    fn one_device_is_found_among_many_and_its_fleet_is_spared() {
        let client = |number: usize| if number.is_multiple_of(4) { number.to_string() } else { "bad".into() };
        let shares = filled(|number| from(&client(number), Some("fleet")));
        assert_eq!(shares.offenders().collect::<Vec<_>>(), [&Owner::Client("bad".into())]);
        assert_eq!(shares.offender("0", Some("fleet")), None);
        assert!((72_000..=75_000).contains(&shares.exempt_bytes(Contention::ALL)));
    }

    #[test]
    fn a_user_with_many_client_ids_is_exempt_only_if_other_owners_use_the_flow() {
        let mut shares = filled(|number| from(&number.to_string(), Some("ann")));
        assert_eq!(shares.offender("new", Some("ann")), Some(&Owner::User("ann".into())));
        let alone = Contention { clients: true, ..Contention::default() };
        assert_eq!((shares.exempt_bytes(alone), shares.exempt_bytes(Contention::ALL)), (0, 100_000));
        shares.add(&from("new", Some("ann")), 100);
        assert_eq!(shares.exempt_bytes(alone), 100_100, "an exemption lasts");
    }

    #[test]
    fn a_user_that_offends_with_one_client_id_after_another_becomes_the_offender() {
        let mut shares = DeadLetterShares::new(100_000);
        for number in 0..=OFFENDING_CLIENTS_MAX {
            assert_eq!(shares.offender("new", Some("ann")), None);
            (0..700).for_each(|_| shares.add(&from(&number.to_string(), Some("ann")), 100));
        }
        assert_eq!(shares.offender("new", Some("ann")), Some(&Owner::User("ann".into())));
        assert_eq!(shares.exempt_bytes(Contention::ALL), 280_000);
    }

    #[test]
    fn a_general_failure_and_letters_that_cannot_be_refused_have_no_offender() {
        for shares in [
            filled(|number| from(&(number % 2).to_string(), None)),
            filled(|_| from("$flow/other", None)),
            filled(|_| from("", None)),
            filled(|_| Arrival { event: Some("{}".into()), ..from("c", None) }),
        ] {
            assert_eq!((shares.offenders().count(), shares.exempt_bytes(Contention::ALL)), (0, 0));
        }
    }

    #[test]
    fn failing_tenants_always_leave_room_for_the_others() {
        let of = |tenant: &str| arrival(message(&format!("$tenant/{tenant}/t"), "p").with_publisher(""));
        for failing in [1, 2, 40] {
            let mut shares = DeadLetterShares::new(100_000);
            shares.add(&of("calm"), 100);
            for number in 0..3_000 {
                shares.add(&of(&(number % failing).to_string()), 100);
                assert!(shares.total < shares.limit + shares.exempt_bytes(Contention::ALL), "{failing}");
            }
            assert_eq!(shares.offending_tenant(Some("calm")), None);
        }
    }

    #[test]
    fn one_device_does_not_incriminate_its_tenant() {
        let shares = filled(|_| from("$tenant/a/bad", None));
        assert_eq!(shares.offenders().collect::<Vec<_>>(), [&Owner::Client("$tenant/a/bad".into())]);
    }

    #[test]
    fn a_removed_tenants_letters_leave_its_namesake_the_whole_limit() {
        let mut shares = DeadLetterShares::new(100_000);
        shares.add_retired(150_000);
        shares.add(&from("$tenant/acme/c", None), 50_000);
        assert_eq!((shares.offenders().count(), shares.exempt_bytes(Contention::default())), (0, 150_000));
    }
}
