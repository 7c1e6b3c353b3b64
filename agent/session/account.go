package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
)

// findAccount returns an account of the machine or of its directory service.
func findAccount(ctx context.Context, name string) (sys.User, error) {
	users := sys.ParsePasswd([]byte(accountEntry(ctx, "passwd", name)))
	if ctx.Err() != nil {
		return sys.User{}, fmt.Errorf("look up the account: %w", ctx.Err())
	}

	// getent takes a number for a user id, which would be a second name for the account.
	_, err := strconv.Atoi(name)
	if len(users) != 1 || (err == nil && users[0].Name != name) {
		text := fmt.Sprintf("the machine has no account %.40q", name)
		return sys.User{}, &stream.Refusal{Code: wire.RefusedInvalid, Text: text}
	}

	user := users[0]
	user.Shell = cmp.Or(user.Shell, "/bin/sh")
	return user, nil
}

// accountEntry returns an account's line in the database passwd, shadow or group, or "" if it has none.
func accountEntry(ctx context.Context, database, name string) string {
	if name == "" || name[0] == '-' {
		return ""
	}

	if out, err := exec.CommandContext(ctx, program("getent"), database, name).Output(); err == nil {
		return strings.TrimSpace(string(out))
	}

	// Small systems have no getent, or one that doesn't know shadow.
	text, _ := os.ReadFile("/etc/" + database)
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, name+":") {
			return strings.TrimSpace(line)
		}
	}

	return ""
}

// checkLogin returns why the machine would not let an account log in through sshd, or nil.
func checkLogin(ctx context.Context, cfg config) error {
	if info, err := os.Stat(cfg.Shell); err != nil || !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
		return fmt.Errorf("its shell %s is not an executable file", cfg.Shell)
	}

	for _, name := range []string{"/etc/nologin", "/run/nologin"} {
		if text, err := os.ReadFile(name); err == nil && cfg.UID != 0 {
			return fmt.Errorf("%s admits only root: %.200q", name, strings.TrimSpace(string(text)))
		}
	}

	if err := checkAging(accountEntry(ctx, "shadow", cfg.Account), time.Now()); err != nil {
		return err
	}

	return checkPAM(ctx, cfg.Account)
}

// checkAging returns an error if a line of shadow(5) says that the account or its password has expired. PAM checks the
// same, but not every machine has PAM, and it doesn't give the reason.
func checkAging(entry string, now time.Time) error {
	fields := strings.Split(entry, ":")
	days := func(index int) int64 {
		if index < len(fields) {
			if n, err := strconv.ParseInt(fields[index], 10, 32); err == nil {
				return n
			}
		}

		return -1
	}

	today := now.Unix() / (24 * 60 * 60)
	changed := days(2)
	maxAge := days(4)
	expires := days(7)
	if expires >= 0 && today >= expires {
		return errors.New("it has expired")
	}

	if changed == 0 || (changed > 0 && maxAge >= 0 && today-changed > maxAge) {
		return errors.New("its password has expired and must be changed first")
	}

	return nil
}

// pamFile returns the path of a PAM service's configuration, or "".
func pamFile(service string) string {
	for _, dir := range []string{"/etc/pam.d", "/usr/lib/pam.d"} {
		path := filepath.Join(dir, service)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}

	return ""
}

// checkPAM applies the account rules that PAM has for sshd, or for login if sshd isn't installed.
//
// A static program can't load PAM, and su has rules of its own, which on Red Hat's systems exempt whatever root starts.
// So su runs once in a private mount namespace, where its configuration is replaced. If the machine allows no such
// namespace, su applies its own rules.
func checkPAM(ctx context.Context, account string) error {
	service := cmp.Or(pamFile("sshd"), pamFile("login"))
	target := pamFile("su")
	if service == "" || target == "" || program("su") == "" {
		return nil
	}

	rules, err := writePAMRules(service)
	canReplace := err == nil // a full disk must not keep out the administrator who would fix it
	if rules != "" {
		defer os.Remove(rules)
	}

	var out []byte
	err = onOwnThread(func() (err error) {
		if canReplace && unix.Unshare(unix.CLONE_NEWNS) == nil &&
			unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") == nil {
			_ = unix.Mount(rules, target, "", unix.MS_BIND, "")
		}

		keepSELinuxContext()
		out, err = exec.CommandContext(ctx, program("su"), "-s", program("true"), account).CombinedOutput()
		return err
	})
	if err != nil {
		reason := cmp.Or(strings.Join(strings.Fields(string(out)), " "), err.Error())
		return fmt.Errorf("the account rules in %s refuse it (%.200s)", service, reason)
	}

	return nil
}

// writePAMRules writes a temporary file with rules that only run the account checks of a service. It returns the name
// of the file even if it could not be filled.
func writePAMRules(service string) (string, error) {
	rules, err := os.CreateTemp("/run", "muster-pam-")
	if err != nil {
		return "", err
	}

	_, err = fmt.Fprintf(rules, "auth required pam_permit.so\naccount include %s\npassword required pam_deny.so\n"+
		"session required pam_permit.so\n", service)
	return rules.Name(), errors.Join(err, rules.Close())
}

// onOwnThread calls f on a thread that nothing else will use, so that f may change the thread's attributes. Programs
// that f starts inherit them.
func onOwnThread(f func() error) (err error) {
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		err = f()
	})

	wg.Wait()
	return err
}
