package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cluster/backup"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

func bucketFlags(f *pflag.FlagSet) {
	f.String("backup-url", "",
		"`URL` of the S3 bucket, as configured on the nodes: https://HOST/BUCKET[/PREFIX] ($MUSTER_BACKUP_URL)")
	f.String("backup-credentials-file", "",
		"`FILE` with aws_access_key_id and aws_secret_access_key ($MUSTER_BACKUP_CREDENTIALS_FILE)")
	f.String("backup-region", "", "`REGION` of the bucket, if the S3 server doesn't report it ($MUSTER_BACKUP_REGION)")
}

func listBackupsCommand() command {
	return command{
		use:    "list",
		short:  "List the backups in S3, oldest first",
		access: offline,
		flags:  bucketFlags,
		run:    listBackups,
		long: `List the backups in S3, oldest first. This works without a running cluster. The KEY column is the ID
of the cluster key that encrypts each backup.`,
		example: "  muster backup list --backup-url https://s3.example.org/backups " +
			"--backup-credentials-file s3-keys",
	}
}

func fetchBackupCommand() command {
	return command{
		use:    "fetch FILE [NAME]",
		short:  "Download a backup from S3, and verify it",
		access: offline,
		run:    fetchBackup,
		flags: func(f *pflag.FlagSet) {
			bucketFlags(f)
			keyFileFlags(f, " on the cluster that made the backup")
		},
		long: `Download a backup from S3 to FILE, and check that the key file decrypts all of it. This works
without a running cluster. FILE stays encrypted, so pass the same key file to muster backup restore.

Without NAME, the command downloads the newest backup of the cluster that the key file belongs to.
If that backup needs a newer key, the command fails instead of falling back to an older backup.`,
		example: "  export MUSTER_BACKUP_URL=https://s3.example.org/backups/muster\n" +
			"  export MUSTER_BACKUP_CREDENTIALS_FILE=s3-credentials\n" +
			"  muster backup fetch muster.backup --key-file muster.keys",
	}
}

// openBucket opens the S3 bucket that the --backup-* flags or their environment variables specify.
func openBucket(s *session) (*backup.Bucket, error) {
	url := s.value("backup-url")
	file := s.value("backup-credentials-file")
	if url == "" || file == "" {
		return nil, usagef("the S3 bucket is not specified: pass --backup-url and --backup-credentials-file with the " +
			"values that the nodes use")
	}

	location, err := backup.ParseLocation(url, "backup")
	if err != nil {
		return nil, usagef("--backup-url: %v", err)
	}

	text, err := readSecret(file)
	if err != nil {
		return nil, err
	}

	credentials, err := backup.ParseCredentials(text)
	if err != nil {
		return nil, usagef("%s: %v", file, err)
	}

	return backup.Open(location, s.value("backup-region"), credentials)
}

func listBackups(s *session) error {
	bucket, err := openBucket(s)
	if err != nil {
		return err
	}

	defer bucket.Close()

	all, err := bucket.List(s.ctx)
	if err != nil {
		return err
	}

	return printStructs(s, all, output.Columns("NAME", "name", "TIME", "time", "BYTES", "bytes", "KEY", "key"))
}

// fetchBackup downloads a backup from S3 to the file in the first argument, without contacting the cluster. The file is
// kept only if the keys in --key-file decrypt all of it.
func fetchBackup(s *session) error {
	bucket, err := openBucket(s)
	if err != nil {
		return err
	}

	defer bucket.Close()

	if s.text("key-file") == "" {
		return usagef("backups in S3 are encrypted: pass --key-file with the file that muster cluster key export wrote")
	}

	keys, err := s.keyFile(s.text("key-file"))
	if err != nil {
		return err
	}

	all, err := bucket.List(s.ctx)
	if err != nil {
		return err
	}

	chosen, err := chooseBackup(all, s.args[1:], keys)
	if err != nil {
		return err
	}

	var sum *summary
	err = s.writeOutput(s.args[0], func(f *os.File) error {
		// The meter writes to f and shows the progress.
		m := s.meter(f, "received")
		err := bucket.Download(s.ctx, chosen, m)
		m.end()
		if err != nil {
			return err
		}

		if sum, err = summarizeBackup(f, keys); err != nil {
			return fmt.Errorf("%s cannot be restored; specify an older backup from muster backup list: %w", chosen.Name, err)
		}

		return nil
	})
	if err != nil {
		return err
	}

	s.note("fetched %s", chosen.Name)
	sum.File = s.args[0]
	return printSummary(s, sum, false)
}

// summarizeBackup is summarize, but refuses a snapshot that is not encrypted: anyone with access to the bucket could
// have written it.
func summarizeBackup(f *os.File, keys *seal.Keyring) (*summary, error) {
	head := make([]byte, len(seal.BackupHead))
	if _, err := f.ReadAt(head, 0); err != nil || string(head) != seal.BackupHead {
		return nil, errors.New("it is not encrypted, so it was not written by a Muster cluster")
	}

	return summarize(f.Name(), keys)
}

// chooseBackup picks a backup from all, which is sorted oldest first. name holds the backup's name if the user passed
// one. Otherwise it picks the newest backup of the cluster that keys belong to, because a new, empty cluster may have
// written newer backups to the same bucket. If keys cannot decrypt the chosen backup, it returns an error instead of
// silently falling back to an older one.
func chooseBackup(all []backup.Object, name []string, keys *seal.Keyring) (backup.Object, error) {
	var chosen backup.Object
	var newestReadable string // name of the newest backup that keys can decrypt
	for _, object := range all {
		// object.Key is the ID of the key that encrypts the backup. A later backup of the same cluster is chosen even if its
		// key is missing, so that the switch below reports that.
		if keys.Has(object.Key) {
			chosen = object
			newestReadable = object.Name
		} else if newestReadable != "" && object.Cluster == chosen.Cluster {
			chosen = object
		}
	}

	if len(name) > 0 {
		i := slices.IndexFunc(all, func(object backup.Object) bool { return object.Name == name[0] })
		if i < 0 {
			return chosen, model.Errorf(model.NotFound, "there is no backup %q: see muster backup list", name[0])
		}

		chosen = all[i]
	}

	switch {
	case len(all) == 0:
		return chosen, model.Errorf(model.NotFound, "there is no backup: check the bucket and the prefix in --backup-url")
	case newestReadable == "":
		return chosen, fmt.Errorf(
			"the key file decrypts none of the %d backups: pass the newest key export of the cluster that wrote them", len(all))
	case !keys.Has(chosen.Key):
		return chosen, fmt.Errorf("%s needs the cluster key %s, which is not in the key file: pass a newer key export, or "+
			"specify %s, the newest backup that this file decrypts", chosen.Name, chosen.Key, newestReadable)
	case len(name) == 0 && time.Until(chosen.Time) > time.Minute:
		// A backup from a clock that was ahead sorts after all backups written since the clock was corrected.
		return chosen, fmt.Errorf("%s is dated in the future, so it may not be the newest: correct this machine's clock, "+
			"or specify a backup from muster backup list", chosen.Name)
	}

	return chosen, nil
}

// decryptBackup returns a reader for the snapshot in f. If f is an encrypted backup from S3, the reader decrypts it
// with keys.
func decryptBackup(f *os.File, keys *seal.Keyring) (io.Reader, error) {
	r := bufio.NewReader(f)
	if head, _ := r.Peek(len(seal.BackupHead)); string(head) != seal.BackupHead { // the next read has the error, too
		return r, nil
	}

	if keys == nil {
		return nil, usagef("%s is encrypted: pass --key-file with the file that muster cluster key export wrote", f.Name())
	}

	clear, err := keys.DecryptBackup(r)
	if err != nil {
		return nil, fmt.Errorf("%s: the key file does not decrypt it: %w", f.Name(), err)
	}

	return clear, nil
}
