package agenttest

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// WaitForAgent waits until an agent is enrolled and returns its id.
func (o *Orchestrator) WaitForAgent() string {
	o.t.Helper()
	var id string
	poll.Until(o.t, "an agent's enrollment", func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		for id = range o.agents {
			return true
		}

		return false
	})

	return id
}

// HostName returns the host name that an agent asked for.
func (o *Orchestrator) HostName(agent string) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.names[agent]
}

// Order returns an order with the sequence n and one catalog. Files may be large: the agent requests what is not in the
// order.
func (o *Orchestrator) Order(agent string, n int, steps ...wire.Step) wire.Order {
	o.t.Helper()
	data, err := json.Marshal(steps)
	if err != nil {
		o.t.Fatal(err)
	}

	now := time.Now()
	order := wire.Order{
		ID:        fmt.Sprintf("order-%d", n),
		Agent:     agent,
		Epoch:     1,
		Term:      1,
		Sequence:  uint64(n),
		Issued:    now,
		Expires:   now.Add(time.Hour),
		ChangeNum: n,
		Catalogs:  []wire.Catalog{{Digest: o.AddContent(data), Steps: len(steps)}},
	}

	if len(data) <= wire.MaxIncluded {
		order.Contents = []wire.Content{wire.WholeContent(data)}
	}

	return order
}

// AddContent makes a content available to agents, and returns its digest.
func (o *Orchestrator) AddContent(data []byte) string {
	o.mu.Lock()
	defer o.mu.Unlock()

	c := wire.WholeContent(data)
	o.contents[c.Digest] = data
	return c.Digest
}

// answerFetch returns as many of the requested contents as fit into one message.
func (o *Orchestrator) answerFetch(f wire.Fetch) wire.Contents {
	o.mu.Lock()
	defer o.mu.Unlock()

	out := wire.Contents{Agent: f.Agent, Order: f.Order}
	if len(f.Missing) == 0 { // the agent tests its connection
		out.Closed = "no such order"
	}

	room := wire.MaxContents
	for _, m := range f.Missing {
		data := o.contents[m.Digest]
		part := data[min(m.Offset, int64(len(data))):]
		part = part[:min(len(part), room)]
		if len(part) == 0 && len(data) > 0 {
			break
		}

		room -= len(part)
		out.Contents = append(out.Contents, wire.Content{
			Digest: m.Digest,
			Offset: m.Offset,
			Size:   int64(len(data)),
			Data:   part,
		})
	}

	return out
}

// Send publishes an order once.
func (o *Orchestrator) Send(order wire.Order) {
	o.t.Helper()
	if err := o.publish(context.Background(), order.Agent, wire.KindOrder, order); err != nil {
		o.t.Fatalf("send an order: %v", err)
	}
}

// SendUntil repeats an order until cond holds.
func (o *Orchestrator) SendUntil(order wire.Order, what string, cond func() bool) {
	o.t.Helper()
	var last time.Time
	poll.Until(o.t, what, func() bool {
		if time.Since(last) > 200*time.Millisecond {
			o.Send(order)
			last = time.Now()
		}

		return cond()
	})
}

// Results returns the outcomes of an order's steps so far.
func (o *Orchestrator) Results(order string) map[int]wire.StepResult {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.results[order])
}

// Completed reports whether every step of an order has an outcome.
func (o *Orchestrator) Completed(order wire.Order) bool {
	return len(o.Results(order.ID)) == order.Steps()
}

// Alerts returns all received alerts, including repeats.
func (o *Orchestrator) Alerts() []wire.Alert {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.alerts)
}

// Presence returns all received heartbeats.
func (o *Orchestrator) Presence() []wire.Presence {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.presence)
}

// certificates creates a CA and the hub's certificate, whose chain includes the CA.
func certificates(t testing.TB) (chain tls.Certificate, ca []byte) {
	t.Helper()
	caKey := newKey(t)
	leafKey := newKey(t)
	root := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "test CA"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
		KeyUsage:              x509.KeyUsageCertSign,
	}

	ca, err := x509.CreateCertificate(rand.Reader, root, root, caKey.Public(), caKey)
	if err != nil {
		t.Fatal(err)
	}

	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(2),
		Subject:      pkix.Name{CommonName: "test hub"},
		DNSNames:     []string{bus.ServerName},
		NotBefore:    root.NotBefore,
		NotAfter:     root.NotAfter,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}

	der, err := x509.CreateCertificate(rand.Reader, leaf, root, leafKey.Public(), caKey)
	if err != nil {
		t.Fatal(err)
	}

	return tls.Certificate{Certificate: [][]byte{der, ca}, PrivateKey: leafKey}, ca
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	return k
}
