// Package api serves Muster's REST API over HTTP.
package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/gin-gonic/gin"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// Store reads and writes the cluster's state through one node.
type Store interface {
	// Update commits the writes of fn, which may run many times. It returns errors of fn unchanged.
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
	// UpdateIndex is like Update, and returns the commit's index, or the view's index if fn wrote nothing.
	UpdateIndex(ctx context.Context, fn func(tx *state.Tx) error) (uint64, error)
	// View returns a state that includes every commit from before the call. It may have to ask the leader.
	View(ctx context.Context) (*state.View, error)
	// Local returns this node's state without waiting.
	Local() *state.View
}

// Cluster manages the cluster's members and keys.
type Cluster interface {
	Diagnostics
	// Status returns what this node knows about the cluster.
	Status(ctx context.Context) (spec.ClusterStatus, error)
	// Token creates a join token for a number of nodes, 0 for any number.
	Token(ctx context.Context, expires time.Duration, uses int) (spec.JoinToken, error)
	// Tokens lists the join tokens, without their secrets.
	Tokens(ctx context.Context) ([]spec.JoinToken, error)
	// RevokeToken deletes a join token.
	RevokeToken(ctx context.Context, id string) error
	// Transfer hands leadership to the voter with the name to, or to any voter if to is empty.
	Transfer(ctx context.Context, to string) error
	// RotateClusterKey replaces the cluster key, and waits until all data keys are encrypted with it.
	RotateClusterKey(ctx context.Context) error
	// RotateCA replaces both certificate authorities, the cluster key and the gossip key, and waits until all members use
	// them.
	RotateCA(ctx context.Context) error
	// RotateGossipKey replaces the gossip key, and waits until all members use it.
	RotateGossipKey(ctx context.Context) error
	// ResetTime sets the cluster's time back to the clocks of the nodes. It returns Conflict if it is not ahead, or the
	// clocks disagree.
	ResetTime(ctx context.Context) error
	// Finalize ends an upgrade: it saves a backup on each node, and raises the schema. It returns Conflict if a node is
	// unhealthy or older than another.
	Finalize(ctx context.Context) (spec.FinalizedUpgrade, error)
	// Leave removes this node from its cluster. Unless force is true, it returns Conflict if that would leave no majority
	// of live voters.
	Leave(ctx context.Context, force bool) error
	// Remove removes another member, even one that has failed. force works as for Leave.
	Remove(ctx context.Context, name string, force bool) error
	// Join makes this node a member of another cluster. The node must be new and empty.
	Join(ctx context.Context, address, token string) error
}

// Config configures a Server. Store and Log are required.
type Config struct {
	Store   Store
	Log     *slog.Logger
	Cluster Cluster                         // nil: the cluster's routes return 501
	Ready   func(ctx context.Context) error // nil: always ready
	Votes   func(ctx context.Context) error // whether this node counts for the majority, for /readyz?voter; nil: always
	Leads   func() bool                     // whether this node is the confirmed leader; nil: never
	// Snapshots saves and restores the whole state; nil: its routes return 501.
	Snapshots Snapshots
	Timeout   time.Duration // for one request; default 30 s
	Root      string        // prefix of the API's paths; default "/api"
	// PublicURL is the URL of the root as clients reach it, for one-time links; "" takes it from
	// the request.
	PublicURL string

	// Age returns how old the local state may be, false if unknown; nil: always unknown.
	Age func() (time.Duration, bool)
	// Stop ends waiting requests before the server stops; nil: they wait until their timeout.
	Stop context.Context
	// Serving returns a context that ends when clients should move to another node, which ends their streams and waiting
	// requests; nil: never.
	Serving func() context.Context

	// EnrollToken creates an enrollment token for a number of agents, and returns the
	// text for the agents; nil: the route returns 501.
	EnrollToken func(tx *state.Tx, orgID, envID string, uses int, expires time.Time) (id, text string, err error)
	// InstallLine returns the shell command that installs an agent with a token, and why it may not work; nil: there is
	// none.
	InstallLine func(r *http.Request, token string) (line string, warnings []string)

	// LiveOutput asks the leader for the output of running commands; nil: there is none.
	LiveOutput LiveOutput
	// FullOutput reads the output that a machine has kept. If it is nil, only stored output is available.
	FullOutput FullOutput

	// Discovery reaches the machines that ask to join without a token; nil: discovery cannot be turned on.
	Discovery Discovery

	// Machines asks the drivers that create machines; nil: provisioning is refused.
	Machines Machines
	// Platforms asks platforms; nil: nothing is checked or found.
	Platforms Platforms

	// Consoles reaches the consoles of machines; nil: they have none.
	Consoles Consoles

	// Sessions relays SSH to machines; nil: sessions are refused.
	Sessions Sessions

	// Fleet caches the summaries of hosts; nil: the server has its own.
	Fleet *fleet.Index

	// Capacity returns how many bytes the node's disk can hold, or false if that is not known. It may be nil.
	Capacity func() (bytes int64, ok bool)

	// IsCopy reports whether the cluster was restored as a copy of another. It may be nil.
	IsCopy func() bool

	// Version is the version of this program. If it is not a release's, the command line may have any version.
	Version string

	// Hooks runs webhooks for callers; nil: the route returns 503.
	Hooks Hooks
	// PublicHooks replaces Hooks for user organizations. It must refuse private addresses.
	PublicHooks Hooks

	// UserOrganizations lets ordinary users create organizations.
	UserOrganizations orchestrate.UserOrganizations

	// Agents asks the agents of machines; nil: the routes return 501.
	Agents Agents

	// AgentBinary finds the binaries for upgrades of agents; nil: the route returns 501.
	AgentBinary orchestrate.FindAgentBinary

	// Origins are the web pages on other hosts that may use the API, like https://console.example.org; default none.
	Origins []string

	// Login configures how people log in.
	Login Login
	// Hasher hashes passwords. Only tests set it.
	Hasher auth.Hasher

	// MaxBody and MaxContent are the largest JSON body and upload in bytes; defaults 1 MiB and 8 MiB.
	MaxBody, MaxContent int64

	// Limits bounds what callers may use of this node. The zero value means limits.Default.
	Limits limits.Limits

	// Observer counts requests; nil: nothing is counted.
	Observer Observer

	// Views computes views. With the zero value they return 501.
	Views views.Runner
}

// Server serves the API. It is safe for concurrent use.
type Server struct {
	cfg       Config
	router    *gin.Engine
	endpoints map[string]endpoint
	passwords *auth.Passwords
	guard     *auth.Guard
	uses      *recentIDs    // uses of keys and sessions that were stored
	useSlots  chan struct{} // limits concurrent writes of uses
	mailSlots chan struct{} // limits the password resets that are in progress in the background
	secrets   *recentIDs    // reads of secrets that were recorded
	refusals  refusalCounts
	cross     *http.CrossOriginProtection

	origins origins
	docs    func() []byte
	rates   *rates
	shares  shares
	handler http.Handler
}

// New returns a server for a configuration, with defaults for the optional fields. It returns an error if a required
// field is missing, an origin is invalid, or the endpoint of a route is incomplete.
func New(cfg Config) (*Server, error) {
	if cfg.Store == nil || cfg.Log == nil {
		return nil, errors.New("api: a store and a logger are needed")
	}

	if cfg.Machines == nil {
		cfg.Machines = noMachines{}
	}

	if cfg.Limits == (limits.Limits{}) {
		cfg.Limits = limits.Default()
	}

	cfg.Timeout = cmp.Or(cfg.Timeout, 30*time.Second)
	cfg.Root = cmp.Or(cfg.Root, "/api")
	cfg.UserOrganizations.Quota = cmp.Or(cfg.UserOrganizations.Quota, model.DefaultUserQuota())
	cfg.Fleet = cmp.Or(cfg.Fleet, &fleet.Index{})
	cfg.MaxBody = cmp.Or(cfg.MaxBody, 1<<20)
	cfg.MaxContent = cmp.Or(cfg.MaxContent, 8<<20)

	// admitted wraps the services, so that handlers cannot start expensive work without waiting for their share.
	s := &Server{
		cfg:       admitted(cfg),
		endpoints: endpoints(),
		cross:     http.NewCrossOriginProtection(),
		passwords: auth.NewPasswords(cfg.Hasher, cfg.Limits, nil),
		guard:     auth.NewGuard(),
		rates:     newRates(),
		shares:    newShares(cfg.Limits),
		uses:      newRecentIDs(),
		useSlots:  make(chan struct{}, 2),
		mailSlots: make(chan struct{}, maxPendingResets),
		secrets:   newRecentIDs(),
	}

	for _, r := range spec.Routes() {
		if reason := s.endpoints[r.Name].incompleteReason(r); reason != "" {
			return nil, fmt.Errorf("api: endpoint %s %s", r.Name, reason)
		}
	}

	// The OpenAPI document is only built when someone first asks for it.
	s.docs = sync.OnceValue(func() []byte { return newDocumentation(cfg.Root) })
	var err error
	if s.origins, err = parseOrigins(cfg.Origins, s.cross); err != nil {
		return nil, err
	}

	s.router = s.newRouter()
	s.handler, err = compressHandler(http.HandlerFunc(s.serveHTTP))
	return s, err
}

// Handler returns the handler for the API, and for /livez, /readyz and /leaderz, which need no login.
func (s *Server) Handler() http.Handler { return s.handler }

// NewHTTPServer returns a server with limits against slow clients and large headers. The caller listens, serves and
// shuts down.
func NewHTTPServer(h http.Handler, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           h,
		ReadHeaderTimeout: 10 * time.Second,
		ReadTimeout:       2 * time.Minute,
		WriteTimeout:      2 * time.Minute,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
}

// notBuiltPage lists the parts of ComodIT that Muster lacks.
const notBuiltPage = "docs/reference/compatibility.md"

// notImplemented returns the error for a route of ComodIT that Muster does not implement, or for one that needs a
// component which this server lacks.
func notImplemented(r spec.Route) error {
	if r.Built() {
		return model.Errorf(model.Unimplemented, "%s is not built into this server: %s %s", r.Name, r.Method, r.ShortPath())
	}

	return model.Errorf(model.Unimplemented, "%s is not built: %s %s; %s says why, and what to use in its place",
		r.Name, r.Method, r.ShortPath(), notBuiltPage)
}
