package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

func dataFlag(f *pflag.FlagSet) { f.String("data", "/var/lib/muster", "data `DIRECTORY` of the node") }

// unlockFlag adds the flag that unlockSecret reads.
func unlockFlag(f *pflag.FlagSet) {
	f.String("unlock-command", "", "shell `COMMAND` that prints the secret for the node's keys, if they are encrypted")
}

// unlockSecret runs --unlock-command, and returns its secret after checking it against the keys in a data directory. It
// returns nil if the keys are not encrypted.
func unlockSecret(s *session, dataDir string) (*pki.Secret, error) {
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
		short: "Export, import and rotate the key that encrypts the cluster's secrets",
		long: `Export, import and rotate the key that encrypts the cluster's secrets on disk and in backups.

Each organization's secrets are encrypted with a data key, and the data keys are encrypted with the
cluster key. Every node stores the cluster key in DATA/cluster/pki/cluster-keys. It is never part of
a log or a backup.

Without the key, you can't restore a backup into another cluster. Export the key after you install
the cluster and after each rotation. Store the key, its passphrase and the backups in three
different places.`,
		example: "  muster cluster key export /media/safe/muster.keys --data /var/lib/muster\n" +
			"  muster cluster key rotate\n" +
			"  muster backup verify muster.backup --key-file /media/safe/muster.keys",
		sub: []command{
			{
				use:    "export FILE",
				short:  "Export the cluster's keys from a node's data directory to an encrypted file",
				access: offline,
				run:    exportKeys,
				long: `Export the cluster's current and earlier keys from a node's data directory, and encrypt them with a
passphrase of at least 12 characters. Run this on a node, as a user who can read that directory. The
node can be running or stopped.

The command asks for the passphrase. Without a terminal, pass --passphrase-file or --passphrase-fd.

FILE must not exist yet, and is created with mode 0600. It is an ASCII-armored age file, so you can
print it on paper and decrypt it with age -d. If the command can write to the data directory, it
records the export there, and muster cluster status stops reminding you.

With --clear, the keys are not encrypted, and anyone who has both the file and a backup can read all
secrets.`,
				example: "  muster cluster key export /media/safe/muster.keys\n" +
					"  muster cluster key export muster.keys --passphrase-file /run/pass\n" +
					"  muster cluster key export muster.keys --passphrase-fd 3 3< <(pass show muster)",
				flags: func(f *pflag.FlagSet) {
					dataFlag(f)
					unlockFlag(f)
					f.Bool("clear", false, "write the keys without encrypting them")
					passphraseFlags(f, "that encrypts the file")
				},
			},
			{
				use:    "import FILE",
				short:  "Import exported keys into the data directory of a stopped node",
				access: offline,
				run:    importKeys,
				long: `Add the keys from a file that muster cluster key export wrote to the data directory of a stopped
node. You need this only if a node has lost its keys and no other node has them. Otherwise, the node
receives them from the other nodes automatically.

The node keeps the keys that it already has. If its key file is damaged, the old file is kept with
the suffix .damaged. If FILE is encrypted, the command asks for the passphrase.`,
				example: "  muster cluster key import /media/safe/muster.keys --data /var/lib/muster --passphrase-file /run/pass",
				flags: func(f *pflag.FlagSet) {
					dataFlag(f)
					unlockFlag(f)
					passphraseFlags(f, "of the file, if it is encrypted")
				},
			},
			{
				use:   "rotate",
				short: "Replace the cluster key, and re-encrypt the keys of all organizations",
				route: "cluster.key.rotate",
				long: `Replace the cluster key, and re-encrypt the keys of all organizations with the new key. Afterward,
run muster cluster key export again.

With --ca, the command also replaces the nodes' CA, the CA that agents trust, the gossip key and the
keys for the cluster's own secrets. No restart is needed, but every node must take part. If a node
is down, the rotation waits until it returns or is removed, and muster cluster status shows which
node that is.

Replacing the CAs revokes join tokens, and ends the SSH sessions and consoles that pass between two
nodes. Agents receive the new CA whenever they next connect, and enrollment tokens stay valid.`,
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
						short: "replace only the key that encrypts gossip between nodes; by default, the leader does this every 30 days",
						route: "cluster.rotate",
						send:  reports("replaced the gossip key"),
					},
					{
						when:  "logins",
						short: "replace only the key that signs logins, which logs out all users",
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
		return usagef("--clear writes the keys without a passphrase: pass a passphrase or --clear, not both")
	}

	secret, err := unlockSecret(s, dataDir)
	if err != nil {
		return err
	}

	text, err := cluster.ReadKeyFile(clusterDir(dataDir), secret)
	if err != nil {
		return usageError(fmt.Errorf(
			"cannot read the cluster's keys in %s: pass the data directory of a node with --data: %w", dataDir, err))
	}

	ring, err := seal.ParseKeyring(text)
	if err != nil {
		return fmt.Errorf("the keys in %s are damaged: export them from another node: %w", dataDir, err)
	}

	// Check before prompting, so that the user is not asked for a passphrase needlessly.
	if err := checkNew(s, path); err != nil {
		return err
	}

	text = ring.Text()
	if unencrypted {
		s.note("%s is not encrypted: store it separately from the backups, where only you can read it", path)
	} else if text, err = encryptKeys(s, ring); err != nil {
		return err
	}

	err = s.writeOutput(path, func(f *os.File) error {
		_, err := f.Write(text)

		// Check again, because the file may have appeared during the prompt.
		return errors.Join(err, checkNew(s, path))
	})
	if err != nil {
		return err
	}

	if err := cluster.MarkExported(clusterDir(dataDir), ring.IDs()...); err != nil {
		s.note("%v: muster cluster status may keep asking for an export", err)
	}

	return printKeys(s, ring, "encrypted", !unencrypted)
}

// checkNew returns an error if writing to path would replace a file.
func checkNew(s *session, path string) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && !s.isOutput(path) {
		return usagef("%s exists already: specify a new file", path)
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
		return nil, fmt.Errorf("the encrypted keys could not be decrypted again, so they were not written: %w", err)
	}

	return text, nil
}

func importKeys(s *session) error {
	data := s.text("data")
	if _, err := nodeIn(data); err != nil {
		return err
	}

	secret, err := unlockSecret(s, data)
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

	return printKeys(s, ring, "new", added)
}

// printKeys prints the name of the key file and the IDs of its keys, with an additional column called name.
func printKeys(s *session, ring *seal.Keyring, name string, more any) error {
	doc := model.ToJSON(map[string]any{"file": s.args[0], "keys": ring.IDs(), name: more})
	return s.out.PrintOne(doc, output.Columns("FILE", "file", "KEYS", "keys", strings.ToUpper(name), name))
}
