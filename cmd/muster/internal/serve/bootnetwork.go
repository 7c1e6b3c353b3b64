package serve

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers/pxe"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// bootReportInterval is the interval at which a node with --pxe-listen reports to the leader.
const bootReportInterval = 2 * time.Second

// bootQuestion is a query to the leader about network boots. It either delivers one node's report, or asks for the
// combined report of all nodes.
type bootQuestion struct {
	Organization string `json:"bootOrganization,omitempty"` // name of the organization that owns the networks

	Give *provision.BootReport `json:"giveBoots,omitempty"`
	Ask  bool                  `json:"askBoots,omitempty"`
}

func (q bootQuestion) handle(lists *bootLists) ([]byte, error) {
	if q.Give != nil {
		lists.merge(q.Organization, *q.Give)
		return nil, nil
	}

	return json.Marshal(lists.report(q.Organization))
}

// bootLists has a list for each organization that owns a network boot service, by its name. Its zero value is empty,
// and it is safe for concurrent use.
type bootLists struct{ lists sync.Map }

func (l *bootLists) merge(organization string, report provision.BootReport) {
	list, _ := l.lists.LoadOrStore(organization, &provision.BootList{})
	list.(*provision.BootList).Merge(report, time.Now())
}

func (l *bootLists) report(organization string) provision.BootReport {
	if list, ok := l.lists.Load(organization); ok {
		return list.(*provision.BootList).Report(time.Now())
	}

	return provision.BootReport{}
}

// bootNetwork implements provision.BootNetwork. A machine may boot only once, so each node remembers the boots that it
// has seen and keeps reporting them, in case the leader changes.
type bootNetwork struct {
	n     *cluster.Node
	lists *bootLists
}

// Note implements provision.BootNetwork.
func (b bootNetwork) Note(organization string, boot model.UnknownBoot) {
	b.lists.merge(organization, provision.BootReport{Unknown: []model.UnknownBoot{boot}})
}

// Report implements provision.BootNetwork.
func (b bootNetwork) Report(ctx context.Context, organization string) (provision.BootReport, error) {
	return askLeader[provision.BootReport](ctx, b.n, bootQuestion{Organization: organization, Ask: true})
}

// announce periodically reports this node's network boot address, own, and the unknown machines that it has seen to the
// leader, until ctx ends.
func (b bootNetwork) announce(ctx context.Context, organization string, own netip.AddrPort) {
	for range sleep.Every(ctx, bootReportInterval) {
		report := provision.BootReport{Services: []netip.AddrPort{own}, Unknown: b.lists.report(organization).Unknown}
		question := bootQuestion{Organization: organization, Give: &report}
		_, _ = b.n.QueryLeader(ctx, model.ToJSON(question)) // the next report has all again
	}
}

// maxISOServices is how many nodes the CD image tries.
const maxISOServices = 7

// bootISO serves /gpxe, from which ComodIT's combox downloads a CD image that boots from the cluster. The query has a
// secret, so the request never reaches the API and its log.
type bootISO struct {
	cfg      config
	machines provision.DriverQueries

	mu       sync.Mutex
	services []netip.AddrPort
	image    []byte // for services; all downloads share it
}

// handler serves /gpxe, and passes other requests on.
func (b *bootISO) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/gpxe" || (r.Method != http.MethodGet && r.Method != http.MethodHead) {
			next.ServeHTTP(w, r)
			return
		}

		w.Header().Set("Cache-Control", "no-store")
		image, status, err := b.imageFor(r.Context(), r.URL.Query())
		if err != nil {
			http.Error(w, err.Error(), status)
			return
		}

		w.Header().Set("Content-Type", "application/x-iso9660-image")
		w.Header().Set("Content-Length", strconv.Itoa(len(image)))
		_, _ = w.Write(image) // the client sees that it is short
	})
}

// organizationOfAccessKeys returns the organization in a query. It returns false unless the query also has that
// organization's access keys, and their owner still administers it.
func organizationOfAccessKeys(r state.Reader, q url.Values) (*model.OrganizationRow, bool) {
	org, err := lookup.OrganizationByName(r, q.Get("org_name"))
	if err != nil || org.SecretKey == "" {
		return nil, false
	}

	return org, q.Get("access_key") == org.AccessKey &&
		subtle.ConstantTimeCompare([]byte(q.Get("secret_key")), []byte(org.SecretKey)) == 1 &&
		access.OwnerReason(r, org.AccessOwner, org.ID, access.Level{}, model.PermAdmin) == ""
}

// imageFor returns the CD image that boots a machine from this cluster over the network, for a /gpxe request with the
// query q. The query must contain the access keys of an organization that may use network boot. status is the HTTP
// status to send with err, and is meaningless if err is nil.
func (b *bootISO) imageFor(ctx context.Context, q url.Values) (image []byte, status int, err error) {
	view, err := b.machines.View(ctx)
	if err != nil {
		return nil, http.StatusServiceUnavailable, errors.New("the cluster has no leader: try again")
	}

	org, ok := organizationOfAccessKeys(view, q)
	if !ok {
		return nil, http.StatusForbidden, errors.New(
			"specify org_name, access_key and secret_key of an organization: see muster org show. " +
				"If whoever created these keys is no longer an administrator, run muster org rotate-keys --access-key")
	}

	if err := b.cfg.reachOf(org).CheckNetworkBoot(); err != nil {
		return nil, http.StatusForbidden, err
	}

	report, err := b.machines.Boots.Report(ctx, q.Get("org_name"))
	if err != nil {
		return nil, http.StatusServiceUnavailable, err
	}

	if len(report.Services) == 0 {
		return nil, http.StatusConflict, errors.New(
			"no node serves this organization's machines that boot from the network: " +
				"a cluster administrator starts one with muster server --pxe-listen and --pxe-organization")
	}

	image, err = b.build(report.Services[:min(len(report.Services), maxISOServices)])
	return image, http.StatusConflict, err
}

func (b *bootISO) build(services []netip.AddrPort) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if slices.Equal(services, b.services) {
		return b.image, nil
	}

	image, err := os.ReadFile(filepath.Join(b.cfg.PXE.Dir, pxe.ISOFile))
	if err != nil {
		return nil, errors.New(
			"this node cannot read " + pxe.ISOFile + ": a cluster administrator installs the package ipxe, or sets --ipxe-dir")
	}

	if err := pxe.PatchISO(image, services); err != nil {
		return nil, err
	}

	b.services = services
	b.image = image
	return image, nil
}
