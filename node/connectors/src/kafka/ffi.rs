//! The parts of librdkafka that the `rdkafka` crate does not wrap.

#![expect(
    unsafe_code,
    reason = "rdkafka has no connect hook, which the address guard needs, and no topic ids"
)]

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{io, ptr, slice};

use rdkafka::bindings as sys;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::message::BorrowedMessage;
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR as OK;

use super::monitor::{Monitor, REFUSED};

pub type Native = rdkafka::client::Client<Monitor>;

/// Installs the address guard and the event wakeup, then lets the client connect. Call it once, on a client that was
/// created without `bootstrap.servers`. librdkafka uses these servers again whenever it re-bootstraps.
///
/// # Errors
/// No server could be parsed.
pub fn bootstrap(client: &Native, servers: &str) -> Result<(), String> {
    let list = c_string(servers)?;
    let monitor = Arc::as_ptr(client.context()).cast_mut().cast();
    // SAFETY: the configuration belongs to the live client. `connect_cb` is read only by a broker thread that has an
    // address, and there is none before `rd_kafka_brokers_add`, whose lock orders the write before any read. The client
    // keeps `monitor` alive until its threads have been joined.
    let added = unsafe {
        sys::rd_kafka_conf_set_connect_cb(sys::rd_kafka_conf(client.native_ptr()).cast_mut(), Some(connect));
        sys::rd_kafka_queue_cb_event_enable(Queue::events(client).0, Some(wake), monitor);
        sys::rd_kafka_brokers_add(client.native_ptr(), list.as_ptr())
    };
    if added > 0 { Ok(()) } else { Err(format!("{servers:?} contains no broker")) }
}

/// Has a new producer fetch its producer id and a topic's metadata at once. Does not block.
///
/// The first metadata response retires the bootstrap connection. librdkafka then waits half of `reconnect.backoff.ms`
/// before it picks another broker, up to 500 ms before it asks for a producer id, and up to a second before it looks up
/// a new topic. An admin request goes to a specific broker, which skips these delays; its result is discarded.
pub fn warm_up(client: &Native, topic: &str) {
    /// Short, so that a dead controller does not keep causing connection errors.
    const TIMEOUT_MS: c_int = 1000;
    let Ok(name) = CString::new(topic) else { return };
    let (native, mut error) = (client.native_ptr(), [0; 256]);
    // SAFETY: the client is live, and keeps the topic after its handle is released. The request copies its arguments and
    // holds its own reference to the queue, which discards events once the handle is gone.
    unsafe {
        let handle = sys::rd_kafka_topic_new(native, name.as_ptr(), ptr::null_mut());
        if !handle.is_null() {
            sys::rd_kafka_topic_destroy(handle);
        }
        let queue = Queue(sys::rd_kafka_queue_new(native));
        // Not DescribeCluster: librdkafka crashes on a response without a cluster id, which the protocol allows.
        let options = sys::rd_kafka_AdminOptions_new(
            native,
            sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
        );
        sys::rd_kafka_AdminOptions_set_request_timeout(options, TIMEOUT_MS, error.as_mut_ptr(), error.len());
        let topics = sys::rd_kafka_TopicCollection_of_topic_names([name.as_ptr()].as_mut_ptr(), 1);
        sys::rd_kafka_DescribeTopics(native, topics, options, queue.0);
        sys::rd_kafka_TopicCollection_destroy(topics);
        sys::rd_kafka_AdminOptions_destroy(options);
    }
}

/// Replaces `connect(2)` for every broker, bootstrap or advertised, after name resolution. Returns an errno.
unsafe extern "C" fn connect(
    socket: c_int,
    address: *const libc::sockaddr,
    length: c_int,
    broker: *const c_char,
    monitor: *mut c_void,
) -> c_int {
    // SAFETY: librdkafka passes an address of the size that its family implies, a C string, and the configuration's
    // opaque pointer, which rdkafka sets to the client's context: a `Monitor`, by the type of `Native`.
    unsafe {
        let ip: IpAddr = match c_int::from((*address).sa_family) {
            libc::AF_INET => {
                address.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr.to_ne_bytes().into()
            }
            libc::AF_INET6 => address.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr.into(),
            _ => return libc::EAFNOSUPPORT,
        };
        if !(*monitor.cast::<Monitor>()).allows(&CStr::from_ptr(broker).to_string_lossy(), ip) {
            return REFUSED;
        }
        if libc::connect(socket, address, length.cast_unsigned()) == 0 {
            return 0;
        }
    }
    io::Error::last_os_error().raw_os_error().filter(|errno| *errno != libc::EINPROGRESS).unwrap_or(0)
}

unsafe extern "C" fn wake(_: *mut sys::rd_kafka_t, monitor: *mut c_void) {
    // SAFETY: `bootstrap` registered this pointer to the client's context.
    unsafe { &*monitor.cast::<Monitor>() }.events.notify_one();
}

/// Whether a poll would find an event. A poll that returns nothing may have consumed an internal one.
pub fn has_events(client: &Native) -> bool {
    // SAFETY: the queue handle is valid until the end of the statement.
    unsafe { sys::rd_kafka_queue_length(Queue::events(client).0) > 0 }
}

/// A handle of a queue. It must be dropped before its client.
struct Queue(*mut sys::rd_kafka_queue_t);

impl Queue {
    /// The queue that rdkafka polls.
    fn events(client: &Native) -> Self {
        // SAFETY: the client is live. Only a consumer with a group has a consumer queue; every client has a main queue.
        Self(unsafe {
            let consumer = sys::rd_kafka_queue_get_consumer(client.native_ptr());
            if consumer.is_null() { sys::rd_kafka_queue_get_main(client.native_ptr()) } else { consumer }
        })
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        // SAFETY: this owns the handle.
        unsafe { sys::rd_kafka_queue_destroy(self.0) }
    }
}

/// Sets the token for OAUTHBEARER. rdkafka can do so only from a blocking callback.
///
/// # Errors
/// The token or an extension is malformed.
pub fn set_token(
    client: &Native,
    token: &str,
    extensions: &BTreeMap<String, String>,
    expires_at_ms: i64,
) -> Result<(), String> {
    let token = c_string(token)?;
    let extensions = extensions.iter().flat_map(|(name, value)| [c_string(name), c_string(value)]);
    let extensions = extensions.collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
    let mut error = [0_u8; 256];
    // SAFETY: the strings outlive the call, which copies them, and the lengths are those of the buffers.
    let code = unsafe {
        sys::rd_kafka_oauthbearer_set_token(
            client.native_ptr(),
            token.as_ptr(),
            expires_at_ms,
            c"rookery".as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            error.as_mut_ptr().cast(),
            error.len(),
        )
    };
    if code == OK {
        return Ok(());
    }
    Err(CStr::from_bytes_until_nul(&error).unwrap_or_default().to_string_lossy().into_owned())
}

/// Asks a broker for the id of a topic, which changes when the topic is recreated. `None`: the topic is missing, or the
/// broker is older than Kafka 2.8. Blocks.
///
/// # Errors
/// The request has failed.
pub fn topic_id(client: &Native, topic: &str, broker: i32, timeout: Duration) -> Result<Option<u128>, Code> {
    let topic = CString::new(topic).map_err(|_| Code::InvalidTopic)?;
    let timeout_ms = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
    let (native, mut error) = (client.native_ptr(), [0; 256]);
    // SAFETY: the request copies its arguments, and always ends with one event on the private queue, at the latest after
    // its timeout. The descriptions belong to that event and are read before it is destroyed.
    unsafe {
        let queue = Queue(sys::rd_kafka_queue_new(native));
        let options = sys::rd_kafka_AdminOptions_new(
            native,
            sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
        );
        sys::rd_kafka_AdminOptions_set_request_timeout(options, timeout_ms, error.as_mut_ptr(), error.len());
        // It ignores a negative id, and then asks the controller.
        sys::rd_kafka_AdminOptions_set_broker(options, broker, error.as_mut_ptr(), error.len());
        let topics = sys::rd_kafka_TopicCollection_of_topic_names([topic.as_ptr()].as_mut_ptr(), 1);
        sys::rd_kafka_DescribeTopics(native, topics, options, queue.0);
        sys::rd_kafka_TopicCollection_destroy(topics);
        sys::rd_kafka_AdminOptions_destroy(options);
        let event = sys::rd_kafka_queue_poll(queue.0, timeout_ms.saturating_add(1000));
        if event.is_null() {
            return Err(Code::OperationTimedOut);
        }
        let (code, result) =
            (sys::rd_kafka_event_error(event), sys::rd_kafka_event_DescribeTopics_result(event));
        let mut id = 0;
        if code == OK && !result.is_null() {
            let mut count = 0;
            let descriptions = sys::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
            if count > 0 {
                let uuid = sys::rd_kafka_TopicDescription_topic_id(*descriptions);
                let high = sys::rd_kafka_Uuid_most_significant_bits(uuid).cast_unsigned();
                let low = sys::rd_kafka_Uuid_least_significant_bits(uuid).cast_unsigned();
                id = u128::from(high) << 64 | u128::from(low);
            }
        }
        sys::rd_kafka_event_destroy(event);
        if code == OK { Ok(Some(id).filter(|id| *id != 0)) } else { Err(code.into()) }
    }
}

/// Returns the record's headers, skipping non-UTF-8 keys, on which rdkafka's `Headers` API panics.
pub fn headers(message: &BorrowedMessage<'_>) -> Vec<(String, Vec<u8>)> {
    let (mut all, mut list) = (Vec::new(), ptr::null_mut());
    // SAFETY: the list, its names (C strings) and its values (null, or `size` bytes) belong to the borrowed message.
    unsafe {
        if sys::rd_kafka_message_headers(message.ptr(), &raw mut list) != OK {
            return all;
        }
        for index in 0.. {
            let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
            if sys::rd_kafka_header_get_all(list, index, &raw mut name, &raw mut value, &raw mut size) != OK {
                break;
            }
            let value: &[u8] = if value.is_null() { &[] } else { slice::from_raw_parts(value.cast(), size) };
            all.extend(CStr::from_ptr(name).to_str().map(|name| (name.to_owned(), value.to_vec())));
        }
    }
    all
}

/// The partition that the producer picks for a key that is not empty.
pub fn partition(key: &[u8], partitions: usize) -> usize {
    let partitions = i32::try_from(partitions).unwrap_or(i32::MAX).max(1);
    // SAFETY: this partitioner reads only the key, and divides by the count, which is positive.
    let partition = unsafe {
        let (topic, opaque) = (ptr::null(), ptr::null_mut());
        sys::rd_kafka_msg_partitioner_murmur2(
            topic,
            key.as_ptr().cast(),
            key.len(),
            partitions,
            opaque,
            opaque,
        )
    };
    partition.cast_unsigned() as usize
}

fn c_string(text: &str) -> Result<CString, String> {
    CString::new(text).map_err(|_| "a setting contains a NUL character".to_owned())
}
