//! Clients that leave Nagle's algorithm on do not wait for the node's delayed ACKs.

mod timing {
    use std::net::TcpStream;
    use std::time::{Duration, Instant};

    use cluster_tests::cluster::Cluster;
    use cluster_tests::mqtt::{Client, Options};
    use cluster_tests::report::quantile;
    use cluster_tests::{fresh, tls};

    /// Linux delays an ACK by at least 40 ms.
    const DELAYED: Duration = Duration::from_millis(35);

    #[test]
    fn a_publish_does_not_wait_behind_a_packet_that_has_no_reply() {
        let cluster = Cluster::start(1);
        for transport in cluster.transports(1) {
            let (tcp, name) = (TcpStream::connect(transport.address()).expect("a socket"), fresh("nagle"));
            let socket = tcp.try_clone().expect("a second handle");
            let mut client =
                Client::connect_over(tcp, transport, &Options::v5(&name), tls::trusting()).expect("CONNACK");
            socket.set_nodelay(false).expect("an option");
            client.subscribe(&[(&name, 1)]).expect("SUBACK");
            for (unanswered, topic, qos) in [("PUBACK", &*name, 1), ("QoS 0", "nobody", 0)] {
                let times = [(); 21].map(|()| {
                    let began = Instant::now();
                    client.publish(topic, "request", qos).expect("sent");
                    if qos > 0 {
                        client.recv(Duration::from_secs(10)).expect("the request");
                    }
                    client.publish("nobody", "response", 1).expect("PUBACK");
                    began.elapsed()
                });
                assert!(quantile(&times, 0.5) < DELAYED, "behind {unanswered} over {transport:?}: {times:?}");
            }
        }
    }

    /// The node tries delayed ACKs on a client that only sends.
    #[test]
    fn a_stream_of_publishes_never_waits_for_the_kernels_timer() {
        let cluster = Cluster::start(1);
        let (transport, topic) = (cluster.transports(1)[0], fresh("stream"));
        let mut subscriber = Client::connect(transport, &Options::v5(&topic)).expect("CONNACK");
        subscriber.subscribe(&[(&topic, 0)]).expect("SUBACK");
        let longest = [(); 9].map(|()| {
            let tcp = TcpStream::connect(transport.address()).expect("a socket");
            let socket = tcp.try_clone().expect("a second handle");
            let options = Options::v5(&fresh("nagle"));
            let mut publisher =
                Client::connect_over(tcp, transport, &options, tls::trusting()).expect("CONNACK");
            socket.set_nodelay(false).expect("an option");
            let times = [(); 25].map(|()| {
                let began = Instant::now();
                publisher.publish(&topic, "reading", 0).expect("sent");
                subscriber.recv(Duration::from_secs(10)).expect("the reading");
                began.elapsed()
            });
            quantile(&times, 1.0)
        });
        assert!(quantile(&longest, 0.5) < DELAYED, "{longest:?}");
    }
}
