package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	selinuxFS    = "/sys/fs/selinux"
	selinuxLabel = "security.selinux"
)

// policyModule lets the agent's domain, which replaces DOMAIN, start programs in the domains of users. No distribution
// allows that for a service that its policy doesn't know. Policies differ in their attributes, so these are optional.
const policyModule = `(allow DOMAIN userdomain (process (transition noatsecure rlimitinh siginh)))
(allow userdomain DOMAIN (process (sigchld)))
(allow userdomain DOMAIN (fd (use)))
(allow userdomain DOMAIN (fifo_file (open read write append getattr ioctl)))
(optional muster_identity (typeattributeset can_change_process_identity (DOMAIN)))
(optional muster_role (typeattributeset can_change_process_role (DOMAIN)))
(optional muster_categories (typeattributeset mcssetcats (DOMAIN)))
`

// ownSELinuxContext returns the context of this process, or "" if the machine doesn't use SELinux.
func ownSELinuxContext() string {
	if _, err := os.Stat(selinuxFS + "/enforce"); err != nil {
		return ""
	}

	text, _ := os.ReadFile("/proc/thread-self/attr/current")
	current := strings.TrimRight(string(text), "\x00\n")
	if strings.Count(current, ":") < 2 { // no policy is loaded
		return ""
	}

	return current
}

// setSELinuxContext sets the context of the programs that the calling thread starts.
func setSELinuxContext(label string) error {
	return os.WriteFile("/proc/thread-self/attr/exec", []byte(label), 0)
}

// keepSELinuxContext keeps the calling thread's programs in its domain. Some policies would confine su to a domain that
// may only start shells.
func keepSELinuxContext() {
	if current := ownSELinuxContext(); current != "" {
		_ = setSELinuxContext(current) // su then follows the policy, and reports what fails
	}
}

// userSELinuxContext returns the context that sshd would give an account, and makes sure that the policy lets the agent
// enter it. It returns "" if programs stay in the agent's context. That never applies to a confined user while SELinux
// is enforcing.
func userSELinuxContext(ctx context.Context, account string) (string, error) {
	current := ownSELinuxContext()
	if current == "" {
		return "", nil
	}

	groups, err := exec.CommandContext(ctx, program("id"), "-Gnz", "--", account).Output()
	if len(groups) == 0 { // id also fails for a group without a name
		return "", fmt.Errorf("look up the groups of %s: %w", account, err)
	}

	label, err := prepareLoginContext(ctx, current, account, strings.Split(string(groups), "\x00"))
	if err == nil {
		return label, nil
	}

	enforce, _ := os.ReadFile(selinuxFS + "/enforce")
	if string(enforce) == "0" || strings.Contains(label, ":unconfined_t") {
		return "", nil
	}

	return "", fmt.Errorf("enter the SELinux context of %s: %w", account, err)
}

// prepareLoginContext returns the context of an account, and allows the transition to it from the current one. It also
// returns the context if the transition could not be allowed.
func prepareLoginContext(ctx context.Context, current, account string, groups []string) (string, error) {
	label, err := loginContext(policyDirectory(), account, groups, func(label string) bool {
		_, err := askSELinux("context", label)
		return err == nil
	})
	if err != nil || canTransition(current, label) {
		return label, err
	}

	return label, loadPolicyModule(ctx, current, label)
}

// policyDirectory returns the directory of the machine's SELinux policy.
func policyDirectory() string {
	name := "targeted"
	for _, line := range configLines("/etc/selinux/config") {
		if value, ok := strings.CutPrefix(line, "SELINUXTYPE="); ok {
			name = value
		}
	}

	return filepath.Join("/etc/selinux", name)
}

// configLines returns the lines of a file, except for comments and empty lines. A missing file has none.
func configLines(path string) []string {
	text, _ := os.ReadFile(path)
	var lines []string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}

	return lines
}

// loginContext returns the first valid context that the policy in dir lists for an account's logins through sshd.
func loginContext(dir, account string, groups []string, isValid func(string) bool) (string, error) {
	user, level, hasLevel := strings.Cut(selinuxUser(dir, account, groups), ":")
	lines := slices.Concat(configLines(filepath.Join(dir, "contexts/users", user)),
		configLines(filepath.Join(dir, "contexts/default_contexts")))
	for _, line := range lines {
		fields := strings.Fields(line)
		if !strings.HasPrefix(fields[0]+":", "system_r:sshd_t:") {
			continue
		}

		for _, candidate := range fields[1:] {
			role, rest, _ := strings.Cut(candidate, ":")
			domain, _, _ := strings.Cut(rest, ":")
			label := user + ":" + role + ":" + domain
			if hasLevel {
				label += ":" + level
			}

			if isValid(label) {
				return label, nil
			}
		}
	}

	return "", fmt.Errorf("the policy in %s has no context for SSH logins of the SELinux user %q", dir, user)
}

// selinuxUser returns USER[:LEVEL] from seusers(5). The account's own line takes precedence over the first line for one
// of its groups, and that over the default.
func selinuxUser(dir, account string, groups []string) string {
	var ofGroup, fallback string
	for _, line := range configLines(filepath.Join(dir, "seusers")) {
		name, user, _ := strings.Cut(line, ":")
		group, isGroup := strings.CutPrefix(name, "%")
		switch {
		case name == account:
			return user
		case isGroup && ofGroup == "" && slices.Contains(groups, group):
			ofGroup = user
		case name == "__default__":
			fallback = user
		}
	}

	return cmp.Or(ofGroup, fallback)
}

// askSELinux writes a question to a file of the kernel's SELinux interface, and returns the response.
func askSELinux(file string, question ...string) (string, error) {
	fd, err := unix.Open(filepath.Join(selinuxFS, file), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", err
	}

	defer unix.Close(fd)

	if _, err := unix.Write(fd, []byte(strings.Join(question, " "))); err != nil {
		return "", err
	}

	response := make([]byte, 4096)
	n, err := unix.Read(fd, response)
	return strings.TrimRight(string(response[:max(n, 0)]), "\x00"), err
}

// selinuxNumber returns the policy's number for a class or a permission.
func selinuxNumber(path string) string {
	text, _ := os.ReadFile(filepath.Join(selinuxFS, "class", path)) // the question that uses it then fails
	return strings.TrimRight(string(text), "\x00\n")
}

// canTransition reports whether the policy lets a process change its context when it starts a program.
func canTransition(from, to string) bool {
	response, err := askSELinux("access", from, to, selinuxNumber("process/index"))
	allowedText, _, _ := strings.Cut(response, " ")
	allowed, _ := strconv.ParseUint(allowedText, 16, 32)
	permission, _ := strconv.Atoi(selinuxNumber("process/perms/transition"))
	return from == to || (err == nil && permission > 0 && allowed&(1<<(permission-1)) != 0)
}

// loadPolicyModule installs policyModule, which takes several seconds and is needed once on each machine.
func loadPolicyModule(ctx context.Context, from, to string) error {
	// Sessions that start at the same time wait for the first one.
	lock, err := os.Open("/etc/selinux")
	if err != nil {
		return err
	}

	defer lock.Close()

	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil || canTransition(from, to) {
		return err
	}

	const path = "/run/muster-sessions.cil"
	domain := strings.Split(from, ":")[2]
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(policyModule, "DOMAIN", domain)), 0o600); err != nil {
		return err
	}

	defer os.Remove(path)

	// The client may give up, but the next session needs the module too.
	var out []byte
	err = onOwnThread(func() (err error) {
		keepSELinuxContext() // the domain of semodule may not read the file
		out, err = exec.CommandContext(context.WithoutCancel(ctx), program("semodule"), "-i", path).CombinedOutput()
		return err
	})
	if err != nil {
		return fmt.Errorf("install the policy module muster-sessions with semodule: %w: %.300s", err, out)
	}

	if !canTransition(from, to) {
		return errors.New("the policy doesn't let " + from + " start programs as " + to)
	}

	return nil
}

// labelTerminal gives a terminal the label that the policy has for terminals of a user's context.
func labelTerminal(terminal *os.File, user string) error {
	old := make([]byte, 4096)
	n, err := unix.Getxattr(terminal.Name(), selinuxLabel, old)
	if err != nil {
		return err
	}

	// Policies have that rule for the terminals that sshd opens, but not for the agent's.
	parts := strings.SplitN(strings.TrimRight(string(old[:n]), "\x00"), ":", 4)
	if len(parts) >= 3 {
		parts[2] = "sshd_devpts_t"
	}

	label, err := askSELinux("relabel", user, strings.Join(parts, ":"), selinuxNumber("chr_file/index"))
	if err != nil {
		return err
	}

	return unix.Setxattr(terminal.Name(), selinuxLabel, []byte(label+"\x00"), 0)
}
