package sys

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxDenials      = 5
	maxDenialLength = 500
	// logTail is how many bytes at the end of a log are searched.
	logTail = 1 << 20
	// auditDelay is how long to wait for audit messages, which reach the logs after the event.
	auditDelay = 200 * time.Millisecond
)

// Denials returns the first few distinct accesses that SELinux has denied to any process since a time, in the words of
// the audit log. It returns nil if SELinux is disabled or the logs cannot be read.
//
// It reads the logs instead of subscribing to audit messages, because policies deny that even to unconfined services.
func Denials(since time.Time) []string {
	if !hasSELinux() {
		return nil
	}

	time.Sleep(auditDelay)

	// The kernel logs denials itself only while auditd is not running.
	return findDenials(readKernelLog()+"\n"+readAuditLog(), since)
}

func readKernelLog() string {
	buf := make([]byte, logTail)
	n, _ := unix.Klogctl(unix.SYSLOG_ACTION_READ_ALL, buf) // denials are only a hint
	return string(buf[:max(n, 0)])
}

func readAuditLog() string {
	f, err := os.Open("/var/log/audit/audit.log")
	if err != nil {
		return ""
	}

	defer f.Close()

	_, _ = f.Seek(-logTail, io.SeekEnd) // it fails for a shorter file, which is read from its start
	text, _ := io.ReadAll(io.LimitReader(f, 2*logTail))
	return string(text)
}

// findDenials returns the denials in a log. It omits what permissive mode has allowed.
func findDenials(log string, since time.Time) (denials []string) {
	record := regexp.MustCompile(`audit\((\d+)\.(\d{3}):\d+\): avc: +denied +(.*) permissive=0`)
	details := regexp.MustCompile(` (pid|ino|dev)=\S+`) // without these, repeated attempts look the same

	for _, match := range record.FindAllStringSubmatch(log, -1) {
		// The audit clock advances only with the kernel's ticks, so it may be slightly behind.
		const tick = 10 * time.Millisecond
		millis, _ := strconv.ParseInt(match[1]+match[2], 10, 64)
		if time.UnixMilli(millis).Add(tick).Before(since) {
			continue
		}

		text := strings.Join(strings.Fields(details.ReplaceAllString(match[3], "")), " ")
		text = text[:min(len(text), maxDenialLength)]
		if len(denials) < maxDenials && !slices.Contains(denials, text) {
			denials = append(denials, text)
		}
	}

	return denials
}
