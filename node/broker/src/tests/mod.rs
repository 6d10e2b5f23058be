//! Difficult interleavings. Each file tests one rule step by step, with brokers that share a simulated log
//! (`bench`).

mod admission;
mod bench;
mod bounded_work;
mod broadcasts;
mod busy_members;
mod client;
mod consuming;
mod credentials;
mod cut_off;
mod declared_down_but_alive;
mod default_policy;
mod delayed;
mod drops;
mod entrance;
mod epochs;
mod fence;
mod group_rules;
mod instructions;
mod late_claims;
mod late_retained;
#[path = "../../../state/src/tests/layers.rs"]
mod layers;
mod leases;
mod live_owner_whose_stream_is_down;
mod live_readers;
mod matching;
mod one_path_per_publish;
mod presence;
mod presubscribing;
mod quotas;
mod reading;
mod resumption;
mod route_states;
mod serving_level;
mod settings;
mod shared;
mod shared_events;
mod sharing;
mod snapshot_on_a_serving_node;
mod speed;
mod time;
mod under_way;
mod wills;
mod withholding;
mod writes;

use std::sync::Arc;

use mqtt::{Connect, Publication, PublishOut, QoS, ReasonCode, SubOptions, SubscribeFilter, Version, encode};
use state::{Claim, Claimant, Command, Epoch, LogIndex, NodeId, Publish, Start, SweepCursor};

use super::Broker;
use super::leader::SWEEP_MAX;
use bench::{Bench, eventually};
use client::Client;

const A: NodeId = 1;
const B: NodeId = 2;
const C: NodeId = 3;

const Q0: QoS = QoS::AtMostOnce;
const Q1: QoS = QoS::AtLeastOnce;
const Q2: QoS = QoS::ExactlyOnce;

/// A Session Expiry Interval for sessions that outlive their connections.
const KEPT: u32 = 100;
