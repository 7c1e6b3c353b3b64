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
	rowPut64   = "Writes per second with 64 clients"
	rowPut256  = "Writes per second with 256 clients"
	rowPutMany = "The same against Muster with 64 clients"
	rowGet     = "Linearizable reads per second with 64 clients"

	putTarget  = 0.35
	manyTarget = 0.9
)

// restSection compares the REST API with etcd. Both are three processes with default settings, measured with
// the same load generator.
func restSection() section {
	return section{
		name:     "rest",
		baseline: "etcd 3.4",
		run:      runREST,
		rows: []expectedRow{
			{rowPut64, report.AtLeast(putTarget)},
			{rowPut256, report.NoTarget()},
			{rowPutMany, report.AtLeast(manyTarget)},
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
// 64.
func runREST(ctx context.Context, r *run) error {
	rates := map[string][]float64{}
	for _, c := range []struct {
		row, op string
		clients int
		target  report.Target
	}{
		{rowPut64, "put", 64, report.AtLeast(putTarget)},
		{rowPut256, "put", 256, report.NoTarget()},
		{rowGet, "get", 64, report.AtLeast(1)},
	} {
		// Each row gets new clusters, or the later ones would also measure the data that the earlier ones have left.
		fresh := &run{options: r.options, dir: filepath.Join(r.dir, fmt.Sprint(c.op, c.clients))}
		ours, theirs, err := fresh.measureRates(ctx, c.op, c.clients)
		if err != nil {
			return err
		}

		rates[c.row] = ours
		r.add(report.Compare(c.row, ours, theirs, c.target))
	}

	r.add(report.Compare(rowPutMany, rates[rowPut256], rates[rowPut64], report.AtLeast(manyTarget)))
	return nil
}

// measureRates starts both systems, and returns the operations per second of each round. The systems take turns.
func (r *run) measureRates(ctx context.Context, op string, clients int) (ours, theirs []float64, err error) {
	p, err := startPair(ctx, r)
	if err != nil {
		return nil, nil, err
	}

	defer func() { err = errors.Join(err, p.stop()) }()

	for round := range pick(r, 4, 2) {
		etcd, err := r.load(ctx, p.load, p.etcd, op, clients)
		if err != nil {
			return nil, nil, fmt.Errorf("etcd: %w", err)
		}

		muster, err := r.load(ctx, p.load, p.muster, op, clients)
		if err != nil {
			return nil, nil, err
		}

		r.log("%s with %d clients, round %d: %.0f, etcd %.0f; processor time per operation %.0f us, etcd %.0f us",
			op, clients, round, muster.Rate, etcd.Rate, muster.CPU, etcd.CPU)
		if round > 0 { // the first round warms up
			ours = append(ours, muster.Rate)
			theirs = append(theirs, etcd.Rate)
		}
	}

	return ours, theirs, nil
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
