package session

import (
	"io"
	"strings"
)

// SFTPArgument follows Command in the arguments of the process that calls ServeSFTP.
const SFTPArgument = "sftp"

// The SFTP server is the agent's own binary, started by the account's shell with these descriptors.
const (
	sftpCommand = "exec " + inheritedBinary + " " + Command + " " + SFTPArgument
	sftpInput   = 4
	sftpOutput  = 5
)

// copySFTP forwards SFTP packets from the client to the server until an error occurs. It records each request that
// reads or changes a path before forwarding it. This happens outside the SFTP server, because the session's account
// controls that process and could suppress the records.
func copySFTP(to io.Writer, from io.Reader, record func(format string, args ...any) error) error {
	for {
		packet, err := readSFTPPacket(from)
		if err != nil {
			return err
		}

		if event := sftpEvent(packet[4:]); event != "" {
			if err := record("sftp: %s", event); err != nil {
				return err
			}
		}

		if _, err := to.Write(packet); err != nil {
			return err
		}
	}
}

// sftpEvent describes an SFTP request that reads or changes a path, and returns "" for other packets.
func sftpEvent(packet []byte) string {
	r := &sftpRequest{rest: packet}
	kind := r.take(1)[0]
	r.uint32() // the request's id
	first := r.string()
	switch kind {
	case sftpOpen:
		const readOnly = 1
		if r.uint32() == readOnly {
			return "read " + first
		}

		return "write " + first
	case sftpSetstat:
		return "change attributes of " + first
	case sftpOpenDir:
		return "list " + first
	case sftpRemove, sftpRmdir:
		return "delete " + first
	case sftpMkdir:
		return "create directory " + first
	case sftpRename:
		return "rename " + first + " to " + r.string()
	case sftpSymlink: // OpenSSH sends the target first
		return "link " + r.string() + " to " + first
	case sftpExtended:
		return strings.TrimSpace(strings.TrimSuffix(first, "@openssh.com") + " " + r.string() + " " + r.string())
	}

	return ""
}
