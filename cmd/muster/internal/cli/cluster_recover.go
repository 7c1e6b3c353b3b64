package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/change/orchestrate"
)

func clusterRecover() command {
	return command{
		use:    "recover",
		short:  "Restart a cluster from one stopped node after most nodes are permanently lost",
		access: offline,
		run:    recoverNode,
		long: `Restart a cluster from one stopped node after a majority of its nodes is permanently lost.

The command changes the node's data directory so that the node becomes the only member of its
cluster. The node keeps its data. Any data that only the other nodes had is lost, including
acknowledged changes if this node was behind. For that reason, choose the node with the highest
index, which muster cluster debug state DATA shows. If nodes were started on older copies of their
data directories, the highest index can belong to the wrong data: follow the runbook for
MusterNoLeader instead.

Afterward, start the node and check it with muster cluster status. Then let the other nodes join
with a token and EMPTY data directories. Never start a lost node with its old directory, because two
such nodes could form a second cluster.`,
		example: `  muster cluster recover --data /var/lib/muster --name n1 --cluster 10.0.0.1:8001
  muster server --data /var/lib/muster --name n1
  muster cluster token create --uses 2 > token
  muster server --join 10.0.0.1:8001 --token-file token    # on two other machines`,
		flags: func(f *pflag.FlagSet) {
			f.String("data", "/var/lib/muster", "data `DIRECTORY` of the stopped node")
			f.String("name", "", "expected `NAME` of the node (default: the name in the data directory)")
			f.String("cluster", "",
				"`ADDRESS` at which other nodes will reach this node, such as 10.0.0.1:8001 (default: its previous address)")
			unlockFlag(f)
			f.Bool("yes", false, "do not ask for confirmation")
		},
	}
}

// recoverNode implements "muster cluster recover", for use after a majority of nodes is permanently lost. After
// confirmation, it rewrites a stopped node's data directory so that the node is the only member of its cluster.
func recoverNode(s *session) error {
	dataDir := s.text("data")
	address := s.text("cluster")
	name, err := nodeIn(dataDir)
	if err != nil {
		return err
	}

	if given := s.text("name"); given != "" && given != name {
		return usagef("%s is the directory of the node %s, not of %s", dataDir, name, given)
	}

	if address != "" {
		if err := cluster.CheckAddress(address); err != nil {
			return usageError(fmt.Errorf("--cluster %w", err))
		}
	}

	secret, err := unlockSecret(s, dataDir)
	if err != nil {
		return err
	}

	if err := s.confirm(name, fmt.Sprintf("This makes %s the only member of its cluster. Data that only the other "+
		"nodes have is lost, and you must never start them with their old data directories again.", name)); err != nil {
		return err
	}

	result, err := cluster.Recover(s.ctx, cluster.Config{
		Name:             name,
		DataDir:          clusterDir(dataDir),
		ClusterAdvertise: address,
		Secret:           secret,
		Version:          s.cmd.Root().Version,
		Tables:           orchestrate.Tables(),
	})
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintValue(result)
	}

	_, err = fmt.Fprintf(s.out.W,
		"%s is now the only member of its cluster, with the data up to index %d from %s, in epoch %d.\n"+
			"No longer members: %s.\nStart it, then let the others join again with a token and empty data directories.\n",
		result.Node, result.Index, result.Time.Format(time.RFC3339), result.Epoch, strings.Join(result.Dropped, ", "))
	return err
}

// clusterDir returns the cluster's directory in a server's data directory.
func clusterDir(data string) string { return filepath.Join(data, "cluster") }

// nodeIn returns the name of the node in a data directory.
func nodeIn(data string) (string, error) {
	path := filepath.Join(clusterDir(data), "node.json")
	text, err := os.ReadFile(path)
	if err != nil {
		return "", usageError(fmt.Errorf("%s is not the data directory of a node: %w", data, err))
	}

	var r struct {
		Node string `json:"node"`
	}
	if err := json.Unmarshal(text, &r); err != nil || r.Node == "" {
		return "", usagef("%s is damaged, because it contains no node name: use the data directory of another node", path)
	}

	return r.Node, nil
}
