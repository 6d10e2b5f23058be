package main

import (
	"context"
	"crypto/tls"
	"errors"

	mqtt "github.com/eclipse/paho.mqtt.golang"
)

// The protocol level of MQTT 3.1.1. By default, a failed connection is retried with MQTT 3.1.
const protocolLevel = 4

type clientV311 struct {
	mqtt mqtt.Client
}

func (c *clientV311) connect(ctx context.Context, cmd command, config *tls.Config, inbox chan<- message) (bool, error) {
	options := mqtt.NewClientOptions().
		SetProtocolVersion(protocolLevel).
		SetClientID(cmd.ID).
		SetCleanSession(cmd.Clean).
		SetTLSConfig(config).
		SetAutoReconnect(cmd.Fallback != "").
		SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) {
			inbox <- message{Topic: m.Topic(), Payload: m.Payload(), QoS: m.Qos(), Retain: m.Retained()}
		})
	for _, server := range cmd.servers() {
		options.AddBroker(server)
	}
	if will := cmd.Will; will != nil {
		options.SetBinaryWill(will.Topic, will.Payload, will.QoS, false)
	}
	c.mqtt = mqtt.NewClient(options)
	token := c.mqtt.Connect().(*mqtt.ConnectToken)
	err := await(ctx, token)
	return token.SessionPresent(), err
}

func (c *clientV311) subscribe(ctx context.Context, filter string, qos byte, _ *int) (byte, error) {
	token := c.mqtt.Subscribe(filter, qos, nil).(*mqtt.SubscribeToken)
	if err := await(ctx, token); err != nil {
		return 0, err
	}
	return token.Result()[filter], nil
}

func (c *clientV311) publish(ctx context.Context, m message) error {
	return await(ctx, c.mqtt.Publish(m.Topic, m.QoS, m.Retain, []byte(m.Payload)))
}

func (c *clientV311) publishAlias(context.Context, message) error {
	return errors.New("MQTT 3.1.1 has no topic aliases")
}

func (c *clientV311) disconnect(context.Context) error {
	c.mqtt.Disconnect(uint(commandTimeout.Milliseconds()))
	return nil
}

func await(ctx context.Context, token mqtt.Token) error {
	select {
	case <-token.Done():
		return token.Error()
	case <-ctx.Done():
		return ctx.Err()
	}
}
