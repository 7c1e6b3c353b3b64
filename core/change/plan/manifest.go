package plan

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// manifest has everything from which one application is rendered for a host. It is stored as content, so hosts with
// equal inputs share it. No route may return a manifest or its digest.
type manifest struct {
	resolve.Inputs

	App      string                `json:"app"` // digest of a state.RowSet with the application's row
	Services []model.ServiceSwitch `json:"services,omitempty"`
}

// newManifest records the inputs of an installation in a view. chain is the installation's ListedChain.
func newManifest(
	tx *state.Tx, view revision.View, installed *model.InstallationRow, chain resolve.Chain,
) (*manifest, error) {
	app := chain.Application()
	digest, err := storeApplication(tx, view, app)
	if err != nil {
		return nil, err
	}

	m := &manifest{App: digest, Services: installed.Services}
	used := usageOf(view, app)
	if used.variables.Reads(HostVariable) {
		host, _ := state.Get[model.HostRow](view, installed.HostID) // the chain has found it
		m.Host = hostVariableOf(view, host)
	}

	if app.Document.IsTemplate() && len(used.facts) > 0 {
		m.Facts = DecodeFacts(view, app.OrgID, FactsDigest(view, installed.HostID, installed.ID))
		maps.DeleteFunc(m.Facts, func(name string, _ json.RawMessage) bool { return !used.readsFact(name) })
	}

	keys := slices.DeleteFunc(chain.Keys(view), func(key string) bool { return !used.uses(key) })
	return m, m.AddSettings(tx, view, chain, keys)
}

// encodedApplication is one version of an application's row, as a manifest refers to it.
type encodedApplication struct {
	content  []byte
	digest   string
	isStored bool
}

// encodeApplication encodes the version of an application that r has, once for each transaction.
func encodeApplication(r state.Reader, app *model.ApplicationRow) *encodedApplication {
	type key versionKey
	return state.Cached(r, key(versionKeyOf(app)), func() *encodedApplication {
		rows := &state.RowSet{}
		rows.Capture(r, state.NameOf(app))
		content := rows.Encode()
		return &encodedApplication{content: content, digest: state.Digest(content)}
	})
}

// storeApplication stores the version of an application that a view has, and returns its digest. The files of a large
// application are not copied, because its row only names their pages.
func storeApplication(tx *state.Tx, view revision.View, app *model.ApplicationRow) (string, error) {
	encoded := encodeApplication(view, app)
	if encoded.isStored {
		return encoded.digest, nil
	}

	_, err := state.PutList(tx, app.OrgID, encoded.content)
	encoded.isStored = err == nil
	return encoded.digest, err
}

// recording is a stored manifest that is ready to be rendered for a host.
type recording struct {
	*manifest
	app  *model.ApplicationRow
	host *model.HostRow
	used *usage // set on first use; see usage
}

// loadRecording reads the manifest of an application that is stored under a digest.
func loadRecording(r state.Reader, host *model.HostRow, appID, digest string) *recording {
	rec := &recording{manifest: state.MustDecode[manifest](r, host.OrgID, digest), host: host}

	// Caches are keyed by the row, so prefer the one that is in use.
	if app, ok := state.Get[model.ApplicationRow](r, appID); ok && encodeApplication(r, app).digest == rec.App {
		rec.app = app
		return rec
	}

	rec.app = recordedApplication(r, host.OrgID, rec.App)
	return rec
}

// installation returns the row of the installation as it was recorded.
func (rec *recording) installation() *model.InstallationRow {
	return &model.InstallationRow{
		ID:       model.InstallationID(rec.host.ID, rec.app.ID),
		OrgID:    rec.host.OrgID,
		HostID:   rec.host.ID,
		AppID:    rec.app.ID,
		Services: rec.Services,
	}
}

// usage returns the usage of the recorded version. The recording holds it, because two large versions could displace
// each other from the cache for every key that is compared.
func (rec *recording) usage(r state.Reader) *usage {
	if rec.used == nil {
		rec.used = usageOf(r, rec.app)
	}

	return rec.used
}

func (rec *recording) chain(r state.Reader) resolve.Chain { return rec.Chain(r, rec.host, rec.app) }

// expansion is like Expansion for the recorded inputs. It omits the checks that depend on the rest of the host.
func (rec *recording) expansion(r state.Reader) (*model.ApplicationRow, error) {
	return expandFor(r, rec.host, rec.app, rec.chain(r), resolve.SeeAll)
}
