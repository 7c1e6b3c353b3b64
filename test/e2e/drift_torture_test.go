//go:build torture

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

// The time includes the commands that look for the diff.
func TestEditedFileIsListedWithItsDiffWithinASecond(t *testing.T) {
	d := newDisaster(t)
	first, _ := d.startNodes("the secret of the cluster")
	d.describe(first)
	d.startAgent("web1", first)
	d.have("s3cret before", "web1")
	d.write("motd.yaml", "name: motd\nfiles: [{path: /motd, content: hello}]\n")
	d.run(first, asFormerAdministrator+"muster app create -f motd.yaml; muster app install motd web1")
	waitFor := func(command, want string) {
		must(t, poll.Wait(t.Context(), want, limit, func(context.Context) (bool, error) {
			if out := d.run(first, asFormerAdministrator+command); !strings.Contains(out, want) {
				return false, errors.New(out)
			}

			return true, nil
		}))
	}

	var times []time.Duration
	for i := range 7 {
		waitFor("muster host list", "in-sync")
		edit := fmt.Sprint("edit ", i)
		start := time.Now()
		d.write("web1/root/motd", edit+"\n")
		waitFor("muster drift list web1 --diff", "+"+edit)
		times = append(times, time.Since(start))
		d.run(first, asFormerAdministrator+"muster drift reapply web1")
	}

	t.Log(times)
	slices.Sort(times)
	if median := times[len(times)/2]; median > time.Second {
		t.Errorf("the median is %s", median)
	}
}
