// A work queue worker for paho.mqtt.golang, over MQTT 3.1.1.
package main

import (
	"context"
	"log"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"worker/jobloop"
)

func main() {
	jobs := jobloop.New()
	options := mqtt.NewClientOptions().
		SetProtocolVersion(4).
		SetUsername(jobloop.Username).
		SetPassword(jobloop.Password).
		SetAutoReconnect(true).
		// Unlike the connection-lost handler, this one returns before the next connection is made.
		SetReconnectingHandler(func(mqtt.Client, *mqtt.ClientOptions) { jobs.Clear() }).
		SetOnConnectHandler(func(client mqtt.Client) {
			// A message handler must neither block nor wait for a publish.
			token := client.Subscribe(jobloop.Filter, 1, func(_ mqtt.Client, job mqtt.Message) {
				jobs.Add(job.Topic(), job.Payload())
			})
			if token.Wait(); token.Error() != nil {
				log.Print("cannot subscribe: ", token.Error())
			} else if token.(*mqtt.SubscribeToken).Result()[jobloop.Filter] == 0x80 {
				log.Fatal("subscription refused: ", jobloop.Filter)
			}
		})
	for _, server := range jobloop.Servers {
		options.AddBroker(server)
	}
	client := mqtt.NewClient(options)
	if token := client.Connect(); token.Wait() && token.Error() != nil {
		log.Fatal(token.Error())
	}

	jobs.Run(func(ctx context.Context, topic, payload string, qos byte) error {
		token := client.Publish(topic, qos, false, payload)
		select {
		case <-token.Done():
			return token.Error()
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	client.Disconnect(5000) // returns the prefetched jobs without using an attempt
}
