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
	"github.com/muster-hq/muster/test/report"
	"github.com/muster-hq/muster/test/site"
)

const (
	rowFilesHeap   = "Largest growth of the live heap, MiB"
	rowFilesMemory = "Growth of the peak resident memory, MiB"

	rowOrganizations     = "CPU time of `GET /organizations/`, ms"
	rowAccount           = "CPU time of `GET /account`, ms"
	rowIdleOrganizations = "CPU time of the idle node, ms per second"
	rowOrganizationHeap  = "Live heap for each organization of 5 hosts, KB"
)

// filesSection uploads files that cannot be compressed.
func filesSection() section {
	rows := []expectedRow{{rowFilesHeap, report.AtMost(256)}, {rowFilesMemory, report.AtMost(256)}}
	return section{
		name:      "files",
		onRequest: true,
		rows:      rows,
		run: func(ctx context.Context, r *run) error {
			return r.withLone(ctx, func(l lone) error { return r.uploadFiles(ctx, l) })
		},
	}
}

// uploadFiles uploads 1 GiB of random data as 256 files, and reports how much the node's live heap and peak resident
// memory grow. Both should stay far below the size of the data.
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
		r.add(report.Against(rowFilesHeap, (most-empty)/mebibyte, report.AtMost(256)))
		row := report.Against(rowFilesMemory, after-before, report.AtMost(256))
		row.Note = fmt.Sprintf("%.0f MiB before", before)
		r.add(row)
	}

	return err
}

// organizationsSection measures a node with 2,000 small organizations that one user has created.
func organizationsSection() section {
	rows := []expectedRow{
		{rowOrganizations, report.AtMost(200)},
		{rowAccount, report.AtMost(200)},
		{rowIdleOrganizations, report.NoTarget()},
		{rowOrganizationHeap, report.NoTarget()},
	}

	return section{
		name:      "organizations",
		onRequest: true,
		baseline:  "Empty node",
		rows:      rows,
		run: func(ctx context.Context, r *run) error {
			return r.withLone(ctx, func(l lone) error { return r.measureOrganizations(ctx, l) })
		},
	}
}

// measureOrganizations compares an empty node with the same node after it has received 2,000 organizations: its idle
// processor time and its heap. It then measures the two requests whose responses list all organizations of a user.
func (r *run) measureOrganizations(ctx context.Context, l lone) error {
	count := pick(r, 2000, 3)
	period := pick(r, 30*time.Second, time.Second)
	emptyLoad, emptyHeap, err := l.measureIdle(ctx, period)
	if err != nil {
		return err
	}

	err = fleetseed.EditSite(ctx, l.Site, r.bin, func(store state.Updater) error {
		return fleetseed.Organizations(ctx, store, count)
	})
	if err != nil {
		return err
	}

	// Meanwhile, the seeded agents go offline and the garbage collection runs.
	pause(ctx, pick(r, 100*time.Second, 0))
	load, heap, err := l.measureIdle(ctx, period)
	if err != nil {
		return err
	}

	r.add(report.Compare(rowIdleOrganizations, []float64{1000 * load}, []float64{1000 * emptyLoad}, report.NoTarget()))
	r.add(report.Against(rowOrganizationHeap, (heap-emptyHeap)/1000/float64(count), report.NoTarget()))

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
		median, err := l.measureRequest(request, count)
		if err != nil {
			return fmt.Errorf("%s: %w", row, err)
		}

		r.add(report.Against(row, median, report.AtMost(200)))
	}

	return nil
}

// measureIdle waits until the node is idle. It returns how many cores the node then uses during period, and the size of
// its heap in bytes.
func (l lone) measureIdle(ctx context.Context, period time.Duration) (load, heap float64, err error) {
	if err := l.settle(ctx); err != nil {
		return 0, 0, err
	}

	load, err = l.load(ctx, period)
	if err != nil {
		return 0, 0, err
	}

	heap, err = l.heap(ctx)
	return load, heap, err
}

// measureRequest returns the node's median processor time for a request, in milliseconds. request returns how many
// organizations the response lists, which must be at least want.
func (l lone) measureRequest(request func() (int, error), want int) (float64, error) {
	var samples []float64
	for range 9 {
		before, err := site.CPUTime(l.node.Pid())
		if err != nil {
			return 0, err
		}

		listed, err := request()
		if err != nil {
			return 0, err
		}

		if listed < want {
			return 0, fmt.Errorf("got %d of %d organizations", listed, want)
		}

		after, err := site.CPUTime(l.node.Pid())
		if err != nil {
			return 0, err
		}

		samples = append(samples, (after-before).Seconds()*1000)
	}

	return report.Median(samples), nil
}
