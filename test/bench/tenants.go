package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/test/fleetseed"
)

const (
	rowFilesHeap   = "growth of the live heap for 1 GiB of files, at its most, MiB"
	rowFilesMemory = "growth of resident memory at its peak, with garbage, MiB"

	rowOrganizations     = "GET /organizations/ by the creator of 2,000: processor time of the server, ms"
	rowAccount           = "GET /account by the same user, ms"
	rowIdleOrganizations = "processor time of the idle node, ms/s"
	rowOrganizationHeap  = "live heap for each organization of 5 hosts, KB"
)

// filesSection uploads files that cannot be compressed.
func filesSection() section {
	rows := []expectedRow{{rowFilesHeap, AtMost(256)}, {rowFilesMemory, AtMost(256)}}
	return section{
		name:      "files",
		onRequest: true,
		baseline:  "-",
		rows:      rows,
		run: func(ctx context.Context, r *run) error {
			return r.withLone(ctx, func(l lone) error { return r.uploadFiles(ctx, l) })
		},
	}
}

func (r *run) uploadFiles(ctx context.Context, l lone) error {
	app := model.Application{Name: "files"}
	for i := range pick(r, 256, 2) {
		app.Files = append(app.Files, model.File{Name: strconv.Itoa(i), Path: "/srv/" + strconv.Itoa(i)})
	}

	if err := l.admin.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": fleetOrg}},
		nil); err != nil {
		return err
	}

	if _, err := l.admin.CreateApplication(ctx, fleetOrg, app); err != nil {
		return err
	}

	before, err := peakResident(l.node.Pid())
	empty, failed := l.heap(ctx)
	most := empty
	err = errors.Join(err, failed)
	content := make([]byte, 4*mebibyte)
	for i := 0; i < len(app.Files) && err == nil; i++ {
		_, _ = rand.Read(content) // never fails
		err = l.admin.UploadApplicationFile(ctx, fleetOrg, app.Name, app.Files[i].Name, content)
		if i%37 == 0 && err == nil { // seldom, since it collects the garbage
			var heap float64
			heap, err = l.heap(ctx)
			most = max(most, heap)
		}
	}

	after, gone := peakResident(l.node.Pid())
	if err = errors.Join(err, gone); err == nil {
		r.add(Against(rowFilesHeap, (most-empty)/mebibyte, AtMost(256)))
		row := Against(rowFilesMemory, after-before, AtMost(256))
		row.Note = fmt.Sprintf("%.0f MiB before", before)
		r.add(row)
	}

	return err
}

// organizationsSection measures a node with 2,000 small organizations that one user has created.
func organizationsSection() section {
	rows := []expectedRow{
		{rowOrganizations, AtMost(200)},
		{rowAccount, AtMost(200)},
		{rowIdleOrganizations, None()},
		{rowOrganizationHeap, None()},
	}

	return section{
		name:      "organizations",
		onRequest: true,
		baseline:  "empty",
		rows:      rows,
		run: func(ctx context.Context, r *run) error {
			return r.withLone(ctx, func(l lone) error { return r.measureOrganizations(ctx, l) })
		},
	}
}

func (r *run) measureOrganizations(ctx context.Context, l lone) error {
	count := pick(r, 2000, 3)
	period := pick(r, 30*time.Second, time.Second)
	var idle, heap [2]float64
	for i := range idle {
		var err, failed error
		if i == 1 {
			err = fleetseed.EditSite(ctx, l.Site, r.bin, func(store state.Updater) error {
				return fleetseed.Organizations(ctx, store, count)
			})
			pause(ctx, pick(r, 100*time.Second, 0)) // meanwhile the seeded agents go offline, and the contents are swept
		}

		if err = errors.Join(err, l.settle(ctx)); err != nil {
			return err
		}

		idle[i], err = l.load(ctx, period)
		if heap[i], failed = l.heap(ctx); err != nil || failed != nil {
			return errors.Join(err, failed)
		}
	}

	r.add(Compare(rowIdleOrganizations, []float64{1000 * idle[1]}, []float64{1000 * idle[0]}, None()))
	r.add(Against(rowOrganizationHeap, (heap[1]-heap[0])/1000/float64(count), None()))
	requests := map[string]func() (int, error){
		rowOrganizations: func() (int, error) {
			all, err := l.admin.ListOrganizations(ctx)
			return len(all), err
		},
		rowAccount: func() (int, error) {
			me, err := l.admin.GetAccount(ctx)
			return len(me.Rights), err
		},
	}

	for row, request := range requests {
		var samples []float64
		for range 9 {
			before, err := processorTime(l.node.Pid())
			if got, err := request(); err != nil || got < count {
				return errors.Join(err, fmt.Errorf("%s: got %d of %d organizations", row, got, count))
			}

			after, gone := processorTime(l.node.Pid())
			if err = errors.Join(err, gone); err != nil {
				return err
			}

			samples = append(samples, (after-before).Seconds()*1000)
		}

		r.add(Against(row, Median(samples), AtMost(200)))
	}

	return nil
}
