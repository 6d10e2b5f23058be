//! Attacks by one or a thousand clients on one node. Meanwhile, all other clients are served as before and lose no
//! connection and no message. Afterwards, the node has released its memory.
//!
//! `scripts/test attack` runs the same at full length. Each test prints the seed to repeat it.

use std::time::Duration;

use cluster_tests::attack::subscribe::End;
use cluster_tests::attack::{
    Arena, Crowd, Process, deep, flood, half_open, loris, malformed, peers, storm, subscribe,
};
use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{Client, Options, Props, Publish};
use cluster_tests::wait::{eventually, within};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[test]
#[ignore = "release: an attack"]
fn malformed_streams() {
    let mut arena = Arena::open(3, "");
    arena.run_attack("malformed streams", malformed::run);
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn slow_and_half_open_clients() {
    // A high limit: on a busy machine, a new client needs some time to send CONNECT, and up to this many connections
    // may come in before it does.
    let held = 2_000;
    // At the default accept rate, the bystanders would wait too long behind the attackers. At an unlimited rate, more
    // connections than the limit could come in before a bystander has sent its CONNECT.
    let limits = format!("[limits]\nconnect_timeout_ms = 2000\nmax_half_open = {held}\naccept_rate = 4000\n");
    let mut arena = Arena::open(3, &limits);
    arena.run_attack("slow clients", |plan| loris::run(plan, CONNECT_TIMEOUT));
    let count = arena.plan().size(6_000, 60_000);
    arena.run_attack("half-open connections", |plan| half_open::run(plan, count, 2 * held, held));
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn very_many_subscriptions() {
    let mut arena = Arena::open(3, "");
    let count = arena.plan().size(20_000, 100_000);
    for end in [End::Clean, End::Unsubscribes, End::Persistent] {
        arena.run_attack(&format!("{count} subscriptions, {end:?}"), |plan| subscribe::run(plan, count, end));
    }
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn deep_topics_and_large_names() {
    let allowed = deep::USER_PROPERTIES;
    let mut arena = Arena::open(3, &format!("[limits]\nmax_user_properties = {allowed}\n"));
    arena.run_attack("topics too deep", deep::refused);
    arena.run_attack("user properties", deep::properties);
    arena.run_attack("filters that branch at every level", deep::branches);
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn clients_that_connect_and_disconnect() {
    let mut arena = Arena::open(3, "");
    arena.run_attack("takeovers", storm::takeovers);
    arena.run_attack("strangers", storm::new_clients);
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn floods() {
    let mut arena = Arena::open(3, "");
    let lasting = Duration::from_secs(arena.plan().size(3, 60) as u64);
    arena.run_attack("a flood to subscribers that do not read", |plan| {
        flood::unread_subscribers(plan, lasting)
    });
    arena.run_attack("a flood into the log", flood::log_flood);
    arena.run_attack("QoS 2 that is never released", flood::never_released);
    arena.run_attack("unknown acknowledgements", flood::unknown_acks);
    arena.run_attack("PINGREQs", flood::pings);
    arena.run_attack("retained messages", flood::retained);
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn strangers_at_the_peer_port() {
    let mut arena = Arena::open(3, "");
    arena.run_attack("strangers at the peer port", peers::run);
    arena.close();
}

#[test]
#[ignore = "release: an attack"]
fn the_deepest_topic_where_it_is_allowed() {
    let cluster = Cluster::start_with(1, &format!("[limits]\ntopic_levels = {}\n", deep::DEEPEST));
    let topic = deep::deepest();
    for persistent in [false, true] {
        let options = Options::v5(&cluster_tests::fresh("deep"));
        let options = if persistent { options.persistent() } else { options };
        let mut client = Client::connect(cluster.mqtt(1), &options).expect("connects");
        let wild = format!("{}#", "+/".repeat(32_000));
        let codes = client.subscribe(&[(&topic, 1), (&wild, 1)]).expect("an answer");
        assert_eq!(codes, [1, 1]);
        for retain in [false, true] {
            let code =
                client.publish_with(&topic, "deep", 1, retain, Props::default()).expect("acknowledged");
            assert_eq!(code, 0);
            let message: Publish = client.recv(Duration::from_secs(20)).expect("delivered");
            assert_eq!(message.topic.len(), deep::DEEPEST - 1);
        }
        let mut late =
            Client::connect(cluster.mqtt(1), &Options::v5(&cluster_tests::fresh("late"))).expect("connects");
        late.subscribe(&[(&wild, 1)]).expect("an answer");
        assert_eq!(late.recv(Duration::from_secs(20)).expect("the retained one").text(), "deep");
        client.publish_with(&topic, "", 1, true, Props::default()).expect("cleared");
        client.unsubscribe(&[&topic, &wild]).expect("an answer");
    }
}

#[test]
#[ignore = "release: an attack"]
fn out_of_descriptors() {
    const DESCRIPTORS: u32 = 256;
    let mut cluster = Cluster::start_with(1, "");
    cluster.node(1).stop();
    cluster.node(1).limit_descriptors(DESCRIPTORS);
    cluster.restart(1);
    let process = Process(cluster.node(1).pid());
    let mut early = Client::connect(cluster.mqtt(1), &Options::v5("early")).expect("connects");
    let mut crowd = Crowd::default();
    for i in 0..300 {
        let hello = cluster_tests::mqtt::connect(&Options::v5(&format!("crowd-{i}")));
        let stream = crowd.open(cluster.mqtt(1)).expect("a connection");
        std::io::Write::write_all(stream, &hello).expect("sent");
    }
    eventually("connections beyond the limit are closed", Duration::from_secs(30), || {
        (crowd.sift() < DESCRIPTORS as usize).then_some(())
    });
    // Everything else that needs descriptors still works: the API, the log, existing clients.
    assert!(process.descriptors() < DESCRIPTORS as usize, "no descriptor is left for other uses");
    assert!(cluster.node(1).answers("/readyz"), "the node is not ready any more");
    early.ping().expect("existing clients are served");
    assert_eq!(early.retain("kept", "x", 1).expect("acknowledged"), 0);

    // The node does not busy-loop meanwhile.
    let (began, used_s) = (std::time::Instant::now(), process.cpu_s());
    let idle = within(Duration::from_secs(2), || None::<()>);
    let busy = (process.cpu_s() - used_s) / began.elapsed().as_secs_f64();
    assert!(idle.is_none() && busy < 0.5, "{:.0} % of a core while nothing happens", busy * 100.0);

    crowd.members.truncate(20);
    eventually("new clients can connect again", Duration::from_secs(30), || {
        Client::connect(cluster.mqtt(1), &Options::v5("late")).ok()
    });
}
