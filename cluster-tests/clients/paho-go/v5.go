package main

import (
	"context"
	"crypto/tls"
	"log"
	"net/url"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
)

const (
	keepAliveSeconds     = 60
	sessionExpirySeconds = 3600
	reconnectBackoff     = time.Second
	topicAlias           = uint16(1)
)

type clientV5 struct {
	mqtt *autopaho.ConnectionManager
}

func (c *clientV5) connect(ctx context.Context, cmd command, config *tls.Config, inbox chan<- message) (bool, error) {
	connacks := make(chan *paho.Connack, 1)
	options := autopaho.ClientConfig{
		TlsCfg:                        config,
		KeepAlive:                     keepAliveSeconds,
		CleanStartOnInitialConnection: cmd.Clean,
		ReconnectBackoff:              autopaho.NewConstantBackoff(reconnectBackoff),
		OnConnectionUp: func(_ *autopaho.ConnectionManager, connack *paho.Connack) {
			select {
			case connacks <- connack:
			default:
			}
		},
		OnConnectionDown: func() bool { return cmd.Fallback != "" },
		OnConnectError:   func(err error) { log.Print(err) },
		ClientConfig: paho.ClientConfig{
			ClientID:      cmd.ID,
			PacketTimeout: commandTimeout,
			OnPublishReceived: []func(paho.PublishReceived) (bool, error){
				func(received paho.PublishReceived) (bool, error) {
					inbox <- fromPacket(received.Packet)
					return true, nil
				},
			},
		},
	}
	for _, server := range cmd.servers() {
		parsed, err := url.Parse(server)
		if err != nil {
			return false, err
		}
		options.ServerUrls = append(options.ServerUrls, parsed)
	}
	if !cmd.Clean {
		options.SessionExpiryInterval = sessionExpirySeconds
	}
	if will := cmd.Will; will != nil {
		options.WillMessage = &paho.WillMessage{Topic: will.Topic, Payload: will.Payload, QoS: will.QoS}
	}
	var err error
	// The connection outlives the command's context.
	if c.mqtt, err = autopaho.NewConnection(context.Background(), options); err != nil {
		return false, err
	}
	select {
	case connack := <-connacks:
		return connack.SessionPresent, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

func (c *clientV5) subscribe(ctx context.Context, filter string, qos byte, identifier *int) (byte, error) {
	suback, err := c.mqtt.Subscribe(ctx, &paho.Subscribe{
		Subscriptions: []paho.SubscribeOptions{{Topic: filter, QoS: qos}},
		Properties:    &paho.SubscribeProperties{SubscriptionIdentifier: identifier},
	})
	if err != nil {
		return 0, err
	}
	return suback.Reasons[0], nil
}

func (c *clientV5) publish(ctx context.Context, m message) error {
	return c.send(ctx, toPacket(m))
}

func (c *clientV5) publishAlias(ctx context.Context, m message) error {
	for _, topic := range []string{m.Topic, ""} {
		packet := toPacket(m)
		packet.Topic = topic
		packet.Properties = &paho.PublishProperties{TopicAlias: new(topicAlias)}
		if err := c.send(ctx, packet); err != nil {
			return err
		}
	}
	return nil
}

func (c *clientV5) send(ctx context.Context, packet *paho.Publish) error {
	// After a reconnect, messages can arrive before the connection manager accepts a publish.
	if err := c.mqtt.AwaitConnection(ctx); err != nil {
		return err
	}
	_, err := c.mqtt.Publish(ctx, packet)
	return err
}

func (c *clientV5) disconnect(ctx context.Context) error {
	return c.mqtt.Disconnect(ctx)
}

func toPacket(m message) *paho.Publish {
	packet := &paho.Publish{Topic: m.Topic, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain}
	if p := m.Properties; p != nil {
		packet.Properties = &paho.PublishProperties{
			ContentType:     p.ContentType,
			ResponseTopic:   p.ResponseTopic,
			CorrelationData: p.CorrelationData,
			MessageExpiry:   p.MessageExpiry,
		}
		for key, value := range p.User {
			packet.Properties.User.Add(key, value)
		}
	}
	return packet
}

func fromPacket(packet *paho.Publish) message {
	received := packet.Properties
	p := &properties{
		User:            map[string]string{},
		ContentType:     received.ContentType,
		ResponseTopic:   received.ResponseTopic,
		CorrelationData: received.CorrelationData,
		MessageExpiry:   received.MessageExpiry,
	}
	for _, property := range received.User {
		p.User[property.Key] = property.Value
	}
	if identifier := received.SubscriptionIdentifier; identifier != nil {
		p.Identifiers = []int{*identifier}
	}
	return message{Topic: packet.Topic, Payload: packet.Payload, QoS: packet.QoS, Retain: packet.Retain, Properties: p}
}
