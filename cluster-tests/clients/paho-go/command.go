package main

import "encoding/hex"

// command is a command from the test. Each kind uses only some of the fields.
type command struct {
	message
	Do, Client    string
	URL, Fallback string
	Version, ID   string
	Clean         bool
	Will          *message
	Identifier    *int
}

// servers returns the URLs to connect to, in order of preference.
func (c command) servers() []string {
	if c.Fallback == "" {
		return []string{c.URL}
	}
	return []string{c.URL, c.Fallback}
}

type message struct {
	Topic      string      `json:"topic"`
	Payload    hexBytes    `json:"payload"`
	QoS        byte        `json:"qos"`
	Retain     bool        `json:"retain"`
	Properties *properties `json:"properties"`
}

type properties struct {
	User            map[string]string `json:"user"`
	ContentType     string            `json:"content_type"`
	ResponseTopic   string            `json:"response_topic"`
	CorrelationData hexBytes          `json:"correlation_data"`
	MessageExpiry   *uint32           `json:"message_expiry_s"`
	Identifiers     []int             `json:"identifiers"`
}

// hexBytes is hexadecimal in JSON.
type hexBytes []byte

func (b hexBytes) MarshalText() ([]byte, error) {
	return hex.AppendEncode(nil, b), nil
}

func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.AppendDecode(nil, text)
	return err
}
