package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/state"
)

// tables returns the given tables and the cluster's own.
func tables(given []state.TableDef) (*state.Tables, error) {
	t, err := state.NewTables(slices.Concat(ownTables(), siteTables(), given)...)
	if err != nil {
		return nil, fmt.Errorf("the tables of the state: %w", err)
	}

	return t, nil
}

// ownTables returns the tables of the cluster itself. Restores do not change them.
func ownTables() []state.TableDef {
	return []state.TableDef{
		state.Define[Member](state.TableOptions[Member]{}),
		state.Define[formerMember](state.TableOptions[formerMember]{}),
		state.Define[authorityRow](state.TableOptions[authorityRow]{}),
		state.Define[gossipRing](state.TableOptions[gossipRing]{Secret: true, Sealed: sealedForCluster[gossipRing]}),
		state.Define[joinToken](state.TableOptions[joinToken]{Secret: true}),
	}
}

// sealedForCluster encrypts rows with the cluster's own data key, since a restore does not change them.
func sealedForCluster[T any](state.Reader, *T) string { return state.DomainCluster }

// Member is the row of a node that belongs to the cluster. It is written before the node gets a vote.
type Member struct {
	Name string `json:"name"`
	// Instance is the random ID of the node's data directory. It distinguishes the node from earlier nodes with the same
	// name.
	Instance    string    `json:"instance"`
	ClusterAddr string    `json:"clusterAddr"`
	APIAddr     string    `json:"apiAddr,omitempty"`
	GossipAddr  string    `json:"gossipAddr,omitempty"`
	Version     string    `json:"version,omitempty"`
	Schema      int       `json:"schema"` // the highest schema that the node supports
	Joined      time.Time `json:"joined"`
	LowOnDisk   bool      `json:"lowOnDisk,omitempty"` // its disk has less free space than storage.Needed
	NoReserve   bool      `json:"noReserve,omitempty"` // its disk has no room even for small writes
}

const allMembers = "all"

func (*Member) Table() string { return "member" }

func (m *Member) Key() string { return m.Name }

// Ranges returns the range of all members.
func (*Member) Ranges() []string { return []string{allMembers} }

func (*Member) Parent() (string, string) { return "", "" }

// formerMember is a removed member, whose certificates are no longer accepted.
type formerMember struct {
	Instance string    `json:"instance"`
	Name     string    `json:"name"`
	Removed  time.Time `json:"removed"`
}

const allFormerMembers = "all"

func newFormerMember(m *Member, now time.Time) *formerMember {
	return &formerMember{Instance: m.Instance, Name: m.Name, Removed: now}
}

func (*formerMember) Table() string            { return "formermember" }
func (f *formerMember) Key() string            { return f.Instance }
func (*formerMember) Ranges() []string         { return []string{allFormerMembers} }
func (*formerMember) Parent() (string, string) { return "", "" }

// joinToken is the row of a join token. Only the digest of its secret is stored.
type joinToken struct {
	JoinToken
	Digest []byte `json:"digest"` // SHA-256 of the secret, which is random and long
}

const allTokens = "all"

func (*joinToken) Table() string            { return "jointoken" }
func (t *joinToken) Key() string            { return t.ID }
func (*joinToken) Ranges() []string         { return []string{allTokens} }
func (*joinToken) Parent() (string, string) { return "", "" }
