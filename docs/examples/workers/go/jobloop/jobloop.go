// Package jobloop runs jobs one at a time, outside the client's message handler, and reports their results.
package jobloop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	extendInterval = time.Second // well below the queue's ack timeout
	publishTimeout = 10 * time.Second
	maxPrefetch    = 65535 // Add must not block the client
)

// The configuration, from the environment.
var (
	Servers  = strings.Split(cmp.Or(os.Getenv("MQTT_SERVERS"), "mqtt://localhost:1883"), ",")
	Filter   = cmp.Or(os.Getenv("MQTT_FILTER"), "$worker/jobs/#")
	Username = os.Getenv("MQTT_USERNAME")
	Password = os.Getenv("MQTT_PASSWORD")
)

// errInvalid marks a failure that no retry can fix.
var errInvalid = errors.New("not a duration")

// Replace work with your code. It sleeps for payload milliseconds; "flaky" fails once.
func work(payload, attempt string) error {
	if ms, err := strconv.Atoi(payload); err == nil {
		time.Sleep(time.Duration(ms) * time.Millisecond)
	} else if payload != "flaky" {
		return fmt.Errorf("%w: %s", errInvalid, payload)
	} else if attempt == "1" {
		return errors.New("service unavailable")
	}
	return nil
}

// A Publisher publishes a message, and waits until it is sent (QoS 0) or acknowledged (QoS 1).
type Publisher func(ctx context.Context, topic, payload string, qos byte) error

type job struct {
	topic   string // $worker/QUEUE/JOB-ID/ATTEMPT/TOPIC
	payload string
}

// A Loop holds the prefetched jobs.
type Loop struct{ jobs chan job }

// New returns an empty Loop.
func New() *Loop { return &Loop{make(chan job, maxPrefetch)} }

// Add enqueues a job.
func (l *Loop) Add(topic string, payload []byte) { l.jobs <- job{topic, string(payload)} }

// Clear drops the prefetched jobs of a lost connection, which the broker redelivers.
func (l *Loop) Clear() {
	for {
		select {
		case <-l.jobs:
		default:
			return
		}
	}
}

// Run runs jobs until SIGTERM or SIGINT, and finishes the current one before it returns.
func (l *Loop) Run(publish Publisher) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		select {
		case j := <-l.jobs:
			j.run(publish)
		case <-ctx.Done():
		}
	}
}

func (j job) run(publish Publisher) {
	fmt.Println("start", j.topic)
	result := make(chan error, 1)
	go func() { result <- work(j.payload, strings.Split(j.topic, "/")[3]) }()
	for {
		select {
		case <-time.After(extendInterval):
			j.send(publish, "extend", "", 0)
		case err := <-result:
			verb, reason := "done", ""
			if errors.Is(err, errInvalid) {
				verb, reason = "fail", err.Error()
			} else if err != nil {
				verb, reason = "retry", err.Error()
			}
			fmt.Println(verb, j.topic, reason)
			j.send(publish, verb, reason, 1)
			return
		}
	}
}

func (j job) send(publish Publisher, verb, payload string, qos byte) {
	ctx, cancel := context.WithTimeout(context.Background(), publishTimeout)
	defer cancel()
	// If the answer is lost, the broker redelivers the job.
	if err := publish(ctx, j.topic+"/"+verb, payload, qos); err != nil {
		log.Printf("cannot publish to %s/%s: %v", j.topic, verb, err)
	}
}
