package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/fsm/seal"
)

func dataFlag(f *pflag.FlagSet) { f.String("data", "/var/lib/muster", "data directory of the node") }

// unlockFlag adds the flag that unlockSecret reads.
func unlockFlag(f *pflag.FlagSet) {
	f.String("unlock-command", "", "shell `command` that prints the secret of the node's keys, if they are encrypted")
}

// unlockSecret runs --unlock-command, and returns its secret after checking it against the keys in a data directory. It
// returns nil if the keys are not encrypted.
func (s *session) unlockSecret(dataDir string) (*pki.Secret, error) {
	secret, err := pki.RunUnlockCommand(s.ctx, s.text("unlock-command"))
	if err != nil {
		return nil, fmt.Errorf("--unlock-command: %w", err)
	}

	encrypted, err := cluster.KeyDir(clusterDir(dataDir), secret).Check()
	switch {
	case err != nil:
		return nil, usageError(fmt.Errorf("%s: %w", dataDir, err))
	case secret != nil && !encrypted:
		return nil, usagef("%s has no encrypted keys that you can read: check --data, or omit --unlock-command", dataDir)
	}

	return secret, nil
}

// clusterKeyCommand declares "muster cluster key", which exports, imports and rotates the key that encrypts the
// cluster's secrets.
func clusterKeyCommand() command {
	return command{
		use:   "key",
		short: "The key for the cluster's secrets, on disk and in snapshots",
		long: `The key for the cluster's secrets, on disk and in snapshots.

The secrets of each organization are encrypted with a data key, and the data keys with the cluster key. Each node
has it in the file DATA/cluster/pki/cluster-keys. It is in no log and no snapshot. Export it once, and after each
rotation, and store it separately from the snapshots: without the key, a snapshot cannot be restored into another
cluster. Store the passphrase separately from both.`,
		example: "  muster cluster key export /media/safe/muster.keys --data /var/lib/muster\n" +
			"  muster cluster key rotate\n" +
			"  muster backup verify muster.snapshot --key-file /media/safe/muster.keys",
		sub: []command{
			{
				use:    "export FILE",
				short:  "Copy the cluster's keys out of the data directory of a node, encrypted with a passphrase",
				access: offline,
				run:    exportKeys,
				long: `Copy the cluster's keys, earlier ones included, out of the data directory of a node, which
may run, and encrypt them with a passphrase of at least 12 characters. It is asked for on a terminal; elsewhere pass
--passphrase-file or --passphrase-fd. The command needs permission to read that directory, and no server. The file
is created with mode 0600 and must not exist yet. It is a file of age (age -d opens it, too), armored, so that it
can be printed on paper. If the command may write to the directory, it records the export there, and
muster cluster status stops asking for one.

With --clear the keys are not encrypted: then the file and a snapshot reveal all secrets.`,
				example: "  muster cluster key export /media/safe/muster.keys\n" +
					"  muster cluster key export muster.keys --passphrase-file /run/pass\n" +
					"  muster cluster key export muster.keys --passphrase-fd 3 3< <(pass show muster)",
				flags: func(f *pflag.FlagSet) {
					dataFlag(f)
					unlockFlag(f)
					f.Bool("clear", false, "do not encrypt the file")
					passphraseFlags(f, "that encrypts the file")
				},
			},
			{
				use:    "import FILE",
				short:  "Put exported keys of the cluster into the data directory of a stopped node",
				access: offline,
				run:    importKeys,
				long: `Put the keys of a file that muster cluster key export wrote into the data directory of a
stopped node, beside those that it has. That is for a node whose keys are lost, when no other node has them: a
running node gets them from the others automatically. A file of keys there that is damaged is kept beside the new
one, under a name that ends in .damaged. The passphrase of an encrypted file is asked for on a terminal.`,
				example: "  muster cluster key import /media/safe/muster.keys --data /var/lib/muster --passphrase-file /run/pass",
				flags: func(f *pflag.FlagSet) {
					dataFlag(f)
					unlockFlag(f)
					passphraseFlags(f, "of the file, if it is encrypted")
				},
			},
			{
				use:   "rotate",
				short: "Create a new cluster key, and encrypt the keys of all organizations with it",
				route: "cluster.key.rotate",
				long: `Create a new cluster key, and encrypt the keys of all organizations with it. Export the keys
again afterwards.

With --ca, the CA of the nodes, the CA that agents pin, the gossip key and the keys for the cluster's own secrets are
replaced too, without a restart. Every member must take part: if one is down, the rotation waits until it returns or
is removed, and muster cluster status names it. Join tokens are revoked, and sessions and consoles that pass between
two nodes end. Agents get the new CA when they connect, however late, and enrollment tokens stay valid.`,
				example: "  muster cluster key rotate\n  muster cluster key rotate --ca",
				flags: func(f *pflag.FlagSet) {
					f.Bool("ca", false, "also replace the certificate authorities and the gossip key")
				},
				send: func(s *session, op client.Op) error {
					if s.on("ca") {
						return reports("the cluster has a new CA and a new key: export the key again")(s, op)
					}

					return reports("the cluster has a new key: export it again")(s, op)
				},
				variants: []command{
					{
						when:  "gossip",
						short: "replace only the key for the gossip between nodes, as the leader does every 30 days",
						route: "cluster.rotate",
						send:  reports("replaced the gossip key"),
					},
					{
						when:  "logins",
						short: "replace only the key that signs logins, which ends all sessions of all users",
						route: "loginkeys.rotate",
						send:  reports("replaced the login keys: all users must log in again"),
					},
				},
			},
		},
	}
}

// exportKeys copies the cluster keys from a node's data directory to a new file, encrypted with a passphrase unless
// --clear is set. It never overwrites a file. It then records the export in the data directory, so that "muster cluster
// status" stops asking for one.
func exportKeys(s *session) error {
	dataDir := s.text("data")
	path := s.args[0]
	unencrypted := s.on("clear")
	if unencrypted && s.hasPassphrase() {
		return usagef("specify a passphrase or --clear, not both")
	}

	secret, err := s.unlockSecret(dataDir)
	if err != nil {
		return err
	}

	text, err := cluster.ReadKeyFile(clusterDir(dataDir), secret)
	if err != nil {
		return usageError(fmt.Errorf(
			"%s has no keys of a cluster that can be read: specify the data directory of a node with --data: %w", dataDir, err))
	}

	ring, err := seal.ParseKeyring(text)
	if err != nil {
		return fmt.Errorf("the keys in %s are damaged: take them from another node: %w", dataDir, err)
	}

	// Check before prompting, so that the user is not asked for a passphrase needlessly.
	if err := s.checkNew(path); err != nil {
		return err
	}

	text = ring.Text()
	if unencrypted {
		s.note("%s is not encrypted: keep it where only you can read it, and apart from the snapshots", path)
	} else if text, err = encryptKeys(s, ring); err != nil {
		return err
	}

	err = s.writeOutput(path, func(f *os.File) error {
		_, err := f.Write(text)

		// Check again, because the file may have appeared during the prompt.
		return errors.Join(err, s.checkNew(path))
	})
	if err != nil {
		return err
	}

	if err := cluster.MarkExported(clusterDir(dataDir), ring.IDs()...); err != nil {
		s.note("%v: muster cluster status may go on asking for an export", err)
	}

	return s.printKeys(ring, "encrypted", !unencrypted)
}

// checkNew returns an error if writing to path would replace a file.
func (s *session) checkNew(path string) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && !s.isOutput(path) {
		return usagef("%s exists already: name a new file", path)
	}

	return nil
}

// encryptKeys encrypts keys with a new passphrase, and checks that they can be decrypted.
func encryptKeys(s *session, ring *seal.Keyring) ([]byte, error) {
	pass, err := s.passphrase(true)
	if err != nil {
		return nil, err
	}

	text, err := ring.Encrypt(pass)
	if err != nil {
		return nil, usageError(fmt.Errorf("%w; nothing was written", err))
	}

	if _, err := seal.DecryptKeyring(text, pass); err != nil {
		return nil, fmt.Errorf("the encrypted keys do not open, and were not written: %w", err)
	}

	return text, nil
}

func importKeys(s *session) error {
	data := s.text("data")
	if _, err := nodeIn(data); err != nil {
		return err
	}

	secret, err := s.unlockSecret(data)
	if err != nil {
		return err
	}

	ring, err := s.keyFile(s.args[0])
	if err != nil {
		return err
	}

	added, err := cluster.ImportKeys(clusterDir(data), secret, ring)
	if err != nil {
		return err
	}

	return s.printKeys(ring, "new", added)
}

// printKeys prints the name of the key file and the IDs of its keys, with an additional column called name.
func (s *session) printKeys(ring *seal.Keyring, name string, more any) error {
	doc, err := json.Marshal(map[string]any{"file": s.args[0], "keys": ring.IDs(), name: more})
	if err != nil {
		return fmt.Errorf("printing: %w", err)
	}

	return s.printOne(doc, columns("FILE", "file", "KEYS", "keys", strings.ToUpper(name), name))
}
