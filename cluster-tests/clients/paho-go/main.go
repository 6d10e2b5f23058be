// Driver for Paho Go, which is two libraries: paho.mqtt.golang for MQTT 3.1.1 and paho.golang for MQTT 5.
// src/clients/driver.rs describes the commands.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"time"
)

const (
	commandTimeout = 20 * time.Second
	// Larger than any burst in the scenario, so that the libraries' callbacks never block.
	inboxCapacity = 256
)

// client is one connection of one library. Every method blocks until the broker has acknowledged.
type client interface {
	connect(ctx context.Context, cmd command, config *tls.Config, inbox chan<- message) (sessionPresent bool, err error)
	subscribe(ctx context.Context, filter string, qos byte, identifier *int) (granted byte, err error)
	publish(ctx context.Context, m message) error
	publishAlias(ctx context.Context, m message) error
	disconnect(ctx context.Context) error
}

type connection struct {
	client
	inbox chan message
}

type driver struct {
	tls         *tls.Config
	connections map[string]connection
}

type object = map[string]any

func main() {
	if len(os.Args) == 3 && os.Args[1] == "--version" {
		printVersion(os.Args[2])
		return
	}
	pem, err := os.ReadFile(os.Getenv("CA_FILE"))
	if err != nil {
		log.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	d := driver{tls: &tls.Config{RootCAs: roots}, connections: map[string]connection{}}
	output := json.NewEncoder(os.Stdout)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		result, err := d.run(input.Bytes())
		reply := object{"ok": result}
		if err != nil {
			reply = object{"error": err.Error()}
		}
		if err := output.Encode(reply); err != nil {
			log.Fatal(err)
		}
	}
}

func printVersion(module string) {
	info, _ := debug.ReadBuildInfo()
	for _, dependency := range info.Deps {
		if dependency.Path == module {
			fmt.Println(dependency.Version[1:])
		}
	}
}

func (d driver) run(line []byte) (any, error) {
	var cmd command
	if err := json.Unmarshal(line, &cmd); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	if cmd.Do == "connect" {
		c := connection{&clientV311{}, make(chan message, inboxCapacity)}
		if cmd.Version == "5.0" {
			c.client = &clientV5{}
		}
		d.connections[cmd.Client] = c
		present, err := c.connect(ctx, cmd, d.tls, c.inbox)
		return object{"session_present": present}, err
	}
	c, ok := d.connections[cmd.Client]
	if !ok {
		return nil, fmt.Errorf("client %s is not connected", cmd.Client)
	}
	switch cmd.Do {
	case "subscribe":
		granted, err := c.subscribe(ctx, cmd.Topic, cmd.QoS, cmd.Identifier)
		return object{"granted": granted}, err
	case "publish":
		return object{}, c.publish(ctx, cmd.message)
	case "publish_alias":
		return object{}, c.publishAlias(ctx, cmd.message)
	case "next":
		select {
		case m := <-c.inbox:
			return m, nil
		case <-ctx.Done():
			return nil, errors.New("no message")
		}
	case "disconnect":
		delete(d.connections, cmd.Client)
		return object{}, c.disconnect(ctx)
	}
	return nil, fmt.Errorf("unknown command %s", cmd.Do)
}
