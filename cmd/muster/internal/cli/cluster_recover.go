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
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
)

func clusterRecover() command {
	return command{
		use:    "recover",
		short:  "After the permanent loss of a majority: continue with a single stopped node",
		access: offline,
		run:    recoverNode,
		long: `After the permanent loss of a majority: continue with a single stopped node.

It changes the data directory of a stopped node, so that the node is the only member of its cluster. The node's data
is kept. Data that only the lost nodes had is lost, including acknowledged writes if this node was behind. So choose
the node with the highest index (muster cluster debug state DATA shows it). A new epoch begins.

Then start the node, check it with muster cluster status, and let the others join again with a token and EMPTY
data directories. Never start a lost node with its old directory: two such nodes could form a second cluster.`,
		example: "  muster cluster recover --data /var/lib/muster --name n1 --cluster 10.0.0.1:8001\n" +
			"  muster server --data /var/lib/muster --name n1 ...\n  muster cluster token create --uses 2 > token      # " +
			"then on two others: muster server --join 10.0.0.1:8001 --token-file token",
		flags: func(f *pflag.FlagSet) {
			f.String("data", "/var/lib/muster", "data directory of the stopped node")
			f.String("name", "", "name of the node (default: the name in the directory)")
			f.String("cluster", "", "address at which other nodes will reach it, like 10.0.0.1:8001 (default: its old one)")
			unlockFlag(f)
			f.Bool("yes", false, "do not ask")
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

	secret, err := s.unlockSecret(dataDir)
	if err != nil {
		return err
	}

	if err := s.confirm(name, fmt.Sprintf("This makes %s the only member of its cluster. "+
		"What only the other nodes have is lost, and none of them may ever be "+
		"started on its old directory again.", name)); err != nil {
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

	if s.whole() {
		return s.printValue(result)
	}

	_, err = fmt.Fprintf(s.w,
		"%s is now the only member of its cluster, with all up to index %d of %s, in epoch %d.\nNo longer members: %s.\n"+
			"Start it, then let the others join again with a token and empty data directories.\n",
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
		return "", usagef("%s is damaged: it names no node", path)
	}

	return r.Node, nil
}
