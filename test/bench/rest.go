package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/muster-hq/muster/test/report"
)

const (
	rowPut64  = "Writes per second with 64 clients"
	rowPut256 = "Writes per second with 256 clients"
	rowGet    = "Linearizable reads per second with 64 clients"
)

// restSection compares the REST API with etcd. Both are three processes with default settings, measured with
// the same load generator.
func restSection() section {
	return section{
		name:     "rest",
		baseline: "etcd 3.4",
		run:      runREST,
		rows: []expectedRow{
			{rowPut64, report.AtLeast(0.75)},
			{rowPut256, report.AtLeast(0.75)},
			{rowGet, report.AtLeast(1)},
		},
	}
}

// pair is both systems and the load generator.
type pair struct {
	muster *Muster
	etcd   *Etcd
	load   string // path of the program
}

func startPair(ctx context.Context, r *run) (_ *pair, err error) {
	p := &pair{}
	defer func() {
		if err != nil {
			err = errors.Join(err, p.stop())
		}
	}()

	if p.load, err = BuildLoad(ctx, r.dir); err != nil {
		return nil, err
	}

	if p.etcd, err = StartEtcd(ctx, filepath.Join(r.dir, "etcd")); err != nil {
		return nil, err
	}

	p.muster, err = StartMuster(ctx, r.bin, filepath.Join(r.dir, "muster"), "--raft-store", r.store)
	return p, err
}

func (p *pair) stop() error {
	var errs []error
	if p.muster != nil {
		errs = append(errs, p.muster.Stop())
	}

	if p.etcd != nil {
		errs = append(errs, p.etcd.Stop())
	}

	return errors.Join(errs...)
}

// runREST compares the throughput of Muster's REST API with etcd, for writes with 64 and 256 clients and for reads with
// 64. The two systems take turns.
func runREST(ctx context.Context, r *run) (err error) {
	p, err := startPair(ctx, r)
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, p.stop()) }()
	for _, c := range []struct {
		row, op string
		clients int
		target  float64
	}{{rowPut64, "put", 64, 0.75}, {rowPut256, "put", 256, 0.75}, {rowGet, "get", 64, 1}} {
		var musterLoads, etcdLoads []LoadReport
		for round := range pick(r, 6, 2) {
			b, err := r.load(ctx, p.load, p.etcd, c.op, c.clients)
			if err != nil {
				return fmt.Errorf("etcd: %w", err)
			}

			o, err := r.load(ctx, p.load, p.muster, c.op, c.clients)
			if err != nil {
				return err
			}

			r.log("%s, round %d: %.0f, etcd %.0f; processor time per operation %.0f us, etcd %.0f us",
				c.row, round, o.Rate, b.Rate, o.CPU, b.CPU)
			if round > 0 { // the first round warms up
				musterLoads = append(musterLoads, o)
				etcdLoads = append(etcdLoads, b)
			}
		}

		rate := func(l LoadReport) float64 { return l.Rate }
		r.add(report.Compare(c.row, each(musterLoads, rate), each(etcdLoads, rate), report.AtLeast(c.target)))
	}

	return nil
}

// load runs the load generator once. A lost write is an error.
func (r *run) load(ctx context.Context, bin string, sys Peer, op string, clients int) (LoadReport, error) {
	const keys = 4096 // of all clients
	l, err := Load(ctx, bin, sys, "-op", op, "-clients", strconv.Itoa(clients), "-keys", strconv.Itoa(keys/clients),
		"-time", pick(r, 4*time.Second, time.Second).String())
	if err != nil {
		return l, err
	}

	if l.Missing > 0 {
		return l, fmt.Errorf("%d of %d keys did not have the value that was acknowledged last", l.Missing, l.Read)
	}

	return l, nil
}
