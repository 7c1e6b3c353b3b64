package standalone

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
)

const historyFile = "history.json"

// history is what earlier runs of an application did. It decides which handlers are due. It contains no values, only
// their digests.
type history struct {
	Seed      string            `json:"seed"`                // key of the digests, and of the salts of passwords
	Installed bool              `json:"installed,omitempty"` // a run has succeeded
	Applied   map[string]string `json:"applied,omitempty"`   // settings of the last run that succeeded
	Attempted map[string]string `json:"attempted,omitempty"` // settings of the last run
	// Done lists the actions that already succeeded with the Attempted settings, in runs that failed later.
	Done        []string `json:"done,omitempty"`
	SecretFiles []string `json:"secretFiles,omitempty"` // sorted paths of the files that may contain secrets
	Secrets     []string `json:"secrets,omitempty"`     // secret settings of the last run
	// Rotated means that Secrets changed after the last successful run, so files may contain secrets that are no longer
	// known.
	Rotated bool `json:"rotated,omitempty"`
	// Timed has the content digests of the files whose template prints the time. The key is a digest of the file's path
	// and inputs.
	Timed map[string]string `json:"timed,omitempty"`
}

// readHistory returns the history in a directory, or a new one.
func readHistory(dir string) (h history, stored []byte, err error) {
	file := filepath.Join(dir, historyFile)
	stored, err = os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return history{Seed: rand.Text()}, nil, nil
	} else if err != nil {
		return h, nil, err
	}

	if err := json.Unmarshal(stored, &h); err != nil {
		return h, nil, fmt.Errorf("%s is damaged; if you remove it, the _install handlers run again: %w", file, err)
	}

	return h, stored, nil
}

// attempt records the settings of the standalone run that is starting. It returns the keys that trigger the
// application's handlers (actions such as a service reload): "_install" until a run has succeeded, and afterward the
// keys of the settings whose value differs from the last successful run.
func (h *history) attempt(doc *model.Application, settings []resolve.Effective) (keys []string) {
	now := map[string]string{}
	var secrets []string
	for _, s := range settings {
		now[s.Key] = h.digest(s.Key, s.Value)
		if model.ParseSecrecy(s.Schema) != nil {
			secrets = append(secrets, now[s.Key])
		}
	}

	// After a secret has changed, files may still contain the old value, which diffs must hide.
	h.Rotated = h.Rotated || !slices.Equal(secrets, h.Secrets)
	h.Secrets = secrets
	if !maps.Equal(now, h.Attempted) {
		h.Attempted = now
		h.Done = nil // actions that succeeded with other settings must run again
	}

	if !h.Installed {
		return []string{"_install"}
	}

	for _, handler := range doc.Handlers {
		for _, key := range handler.On {
			if now[key] != h.Applied[key] {
				keys = append(keys, key)
			}
		}
	}

	return keys
}

// markSucceeded records that the run with the attempted settings has succeeded. secretFiles are the sorted paths of the
// files that contain secrets now.
func (h *history) markSucceeded(secretFiles []string) {
	h.Installed = true
	h.Applied = h.Attempted
	h.Done = nil
	h.SecretFiles = secretFiles
	h.Rotated = false
}

// digest returns a keyed digest of values.
func (h *history) digest(values ...any) string {
	mac := hmac.New(sha256.New, []byte(h.Seed))
	mac.Write(model.ToJSON(values))
	return hex.EncodeToString(mac.Sum(nil))
}

// actionKey identifies an action in history.Done.
func actionKey(s wire.Step) string { return s.Action + " " + s.Type + "/" + s.Resource }
