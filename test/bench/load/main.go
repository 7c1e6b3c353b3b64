// Command load is a load generator for Muster's REST API and for etcd.
//
// Each client is one goroutine with its own connection and its own keys; clients are distributed over the nodes. Every
// response is checked: a put must return a later version than the put before, and a get the value of the last put. At
// the end all acknowledged values are read back.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// config holds the values of the flags.
type config struct {
	target   string
	nodes    []string
	op       string
	clients  int
	keys     int
	size     int
	interval time.Duration
	warm     time.Duration
	run      time.Duration
	org      string
	keyFile  string
	pids     []string
}

func main() {
	var c config
	var nodes, pids string
	flag.StringVar(&c.target, "target", "rest", "rest or etcd")
	flag.StringVar(&nodes, "nodes", "", "host:port of each node, separated by commas")
	flag.StringVar(&c.op, "op", "put", "put, get, or probe (puts until standard input ends, and reports each)")
	flag.IntVar(&c.clients, "clients", 64, "number of clients")
	flag.IntVar(&c.keys, "keys", 16, "number of keys of each client")
	flag.IntVar(&c.size, "size", 1024, "size of a value in bytes")
	flag.DurationVar(&c.interval, "interval", 10*time.Millisecond, "time between the puts of a probe")
	flag.DurationVar(&c.warm, "warm", time.Second, "time to warm up")
	flag.DurationVar(&c.run, "time", 4*time.Second, "duration of the measurement")
	flag.StringVar(&c.org, "org", "load", "organization of the settings (rest)")
	flag.StringVar(&c.keyFile, "key-file", "", "file with the API key (rest)")
	flag.StringVar(&pids, "pids", "", "process ids of the nodes, separated by commas, to report their processor time")
	flag.Parse()
	c.nodes = strings.Split(nodes, ",")
	if pids != "" {
		c.pids = strings.Split(pids, ",")
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := start(ctx, c)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context, c config) error {
	hasNodes := len(c.nodes) > 0 && c.nodes[0] != ""
	if !hasNodes || c.clients < 1 || c.keys < 1 || c.size < minSize {
		return fmt.Errorf("specify the nodes, at least one client and key, and a size of at least %d bytes", minSize)
	}

	open, err := opener(c)
	if err != nil {
		return err
	}

	if c.op == "probe" {
		return probe(ctx, c, open)
	}

	res, err := measure(ctx, c, open)
	if err != nil {
		return err
	}

	return json.NewEncoder(os.Stdout).Encode(res)
}

// store is one client's connection to one node.
type store interface {
	// create writes a new key and returns its version.
	create(ctx context.Context, key, value string) (version int64, err error)
	// put overwrites an existing key and returns its new version.
	put(ctx context.Context, key, value string) (version int64, err error)
	// get returns a value by a linearizable read.
	get(ctx context.Context, key string) (value string, err error)
	close() error
}

// opener returns the function that connects to a node.
func opener(c config) (func(node string) (store, error), error) {
	switch c.target {
	case "etcd":
		return openEtcd, nil
	case "rest":
		b, err := os.ReadFile(c.keyFile)
		if err != nil {
			return nil, fmt.Errorf("reading the API key: %w", err)
		}

		token := strings.TrimSpace(string(b))
		return func(node string) (store, error) { return openREST(node, c.org, token), nil }, nil
	}

	return nil, errors.New("the target is rest or etcd")
}
