//go:build lab

package e2e

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// One organization uploads files until the server refuses them. Another one keeps working, and deleting the first
// frees the disk within minutes, although checkpoints have its files.
func TestOneOrganizationFillsTheDisk(t *testing.T) { fillDiskAsTenant(t, false) }

func TestSelfRegisteredUserFillsTheDisk(t *testing.T) { fillDiskAsTenant(t, true) }

func fillDiskAsTenant(t *testing.T, greedyRegisters bool) {
	t.Parallel()
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=512m"); err != nil {
		guest.Skip(t, fmt.Sprintf("a small disk cannot be mounted here: %v", err))
	}

	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	data := filepath.Join(disk, "data")

	// The log doesn't count, because boltdb keeps the space of deleted entries for new ones.
	usedMiB := func() uint64 {
		var log unix.Stat_t
		must(t, unix.Stat(filepath.Join(data, "cluster", "raft", "log.db"), &log))
		var fs unix.Statfs_t
		must(t, unix.Statfs(disk, &fs))
		return ((fs.Blocks-fs.Bfree)*uint64(fs.Bsize) - uint64(log.Blocks)*512) >> 20
	}

	n := newNode(t, "n1", "--data", data, "--raft-snapshot-mib", "16", "--local-backup-every", "10s",
		"--open-registration", "--user-organizations", "1",
		"--user-quota", "applications=2000,requestsPerSecond=100000,bytesPerSecond=1000000000")
	n.data = data
	n.start().waitLogin(n.passwordFile())
	var warnings []string
	c, err := client.New(client.Config{
		URL:      n.api(),
		User:     "admin",
		Password: strings.TrimSpace(mustRead(t, n.passwordFile())),
		Warn:     func(more []string) { warnings = append(warnings, more...) },
	})
	must(t, err)

	ctx := t.Context()
	owners := map[string]*client.Client{"greedy": c, "modest": c}
	if greedyRegisters {
		owners["greedy"], err = site.SignUp(ctx, n.api(), n.stderr.String, "mallory", "mallory-password")
		must(t, err)
	}

	for org, owner := range owners {
		must(t, owner.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": org}}, nil))
	}

	quota := map[string]int{"bytes": 1 << 30}
	must(t, c.Call(ctx, client.Op{Name: "quotas.update", Params: map[string]string{"name": "greedy"}, Body: quota}, nil))
	for _, list := range [][]string{warnings, n.status(n.passwordFile()).Warnings} {
		if !strings.Contains(fmt.Sprint(list), "exceeds the 153 MiB") {
			t.Errorf("there is no warning about the quota among %q", list)
		}
	}

	upload := func(org, name string, size int) error {
		app := model.Application{Name: name, Files: []model.File{{Name: "f", Path: "/f"}}}
		if _, err := owners[org].CreateApplication(ctx, org, app); err != nil {
			return err
		}

		random := make([]byte, size*3/4)
		_, _ = rand.Read(random)
		return owners[org].UploadApplicationFile(ctx, org, name, "f", base64.StdEncoding.AppendEncode(nil, random))
	}

	for _, size := range []int{4 << 20, 100 << 10, 10 << 10} {
		err = nil
		for i := 0; err == nil; i++ {
			err = upload("greedy", fmt.Sprintf("a%d-%d", size, i), size)
		}

		if model.CodeOf(err) != model.Forbidden || !strings.Contains(err.Error(), "disk is nearly full") {
			t.Fatalf("uploading files of %d bytes: %v", size, err)
		}
	}

	must(t, upload("modest", "small", 10<<10))
	full := usedMiB()
	checkpoints := filepath.Join(data, "backups", "*.checkpoint")
	before, _ := filepath.Glob(checkpoints)
	poll.Until(t, "a checkpoint with the files", func() bool {
		now, _ := filepath.Glob(checkpoints)
		return len(now) > len(before)
	})

	start := time.Now()
	deletion := client.Op{Name: "organizations.delete", Params: map[string]string{"org": "greedy"}}
	must(t, owners["greedy"].Call(ctx, deletion, nil))
	must(t, poll.Wait(ctx, "the disk to be freed", 5*time.Minute, func(context.Context) (bool, error) {
		if used := usedMiB(); used > full/2 {
			return false, fmt.Errorf("%d of %d MiB are still in use", used, full)
		}

		return true, nil
	}))

	t.Logf("%d of %d MiB were in use after %s", usedMiB(), full, time.Since(start))
	poll.Until(t, "large uploads to work again", func() bool { return upload("modest", "large"+rand.Text(), 4<<20) == nil })
}
