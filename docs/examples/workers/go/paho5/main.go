// A work queue worker for paho.golang and its router, over MQTT 5.0.
package main

import (
	"context"
	"log"
	"net/url"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"

	"worker/jobloop"
)

func main() {
	ctx := context.Background()
	jobs := jobloop.New()
	router := paho.NewStandardRouter()
	// A message handler must neither block nor call the client.
	router.RegisterHandler(jobloop.Filter, func(job *paho.Publish) { jobs.Add(job.Topic, job.Payload) })

	config := autopaho.ClientConfig{
		KeepAlive:                     20,
		CleanStartOnInitialConnection: true,
		ConnectUsername:               jobloop.Username,
		ConnectPassword:               []byte(jobloop.Password),
		ReconnectBackoff:              autopaho.NewConstantBackoff(time.Second),
		OnConnectionUp: func(client *autopaho.ConnectionManager, _ *paho.Connack) {
			subscribe := &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: jobloop.Filter, QoS: 1}}}
			if _, err := client.Subscribe(ctx, subscribe); err != nil {
				log.Print("cannot subscribe: ", err)
			}
		},
		OnConnectionDown: func() bool {
			jobs.Clear()
			return true
		},
		OnConnectError: func(err error) { log.Print(err) },
		ClientConfig: paho.ClientConfig{
			OnPublishReceived: []func(paho.PublishReceived) (bool, error){
				func(received paho.PublishReceived) (bool, error) {
					router.Route(received.Packet.Packet())
					return true, nil
				},
			},
		},
	}
	for _, server := range jobloop.Servers {
		parsed, err := url.Parse(server)
		if err != nil {
			log.Fatal(err)
		}
		config.ServerUrls = append(config.ServerUrls, parsed)
	}
	// Not a signal's context: the connection has to outlive the current job.
	client, err := autopaho.NewConnection(ctx, config)
	if err != nil {
		log.Fatal(err)
	}

	jobs.Run(func(ctx context.Context, topic, payload string, qos byte) error {
		if err := client.AwaitConnection(ctx); err != nil {
			return err
		}
		_, err := client.Publish(ctx, &paho.Publish{Topic: topic, Payload: []byte(payload), QoS: qos})
		return err
	})
	// Returns the prefetched jobs without using an attempt.
	if err := client.Disconnect(ctx); err != nil {
		log.Fatal(err)
	}
}
