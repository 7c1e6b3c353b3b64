//go:build lab

package machine

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// sshCase is something that a client does in the same way through sshd and through Muster.
type sshCase struct {
	name        string
	setup, undo string // scripts for the guest
	// script runs in an empty directory. $A is ann on the guest, who has the empty directory w, and $H is the guest.
	script string
	want   string // a part of the result, so that two equal failures don't pass
}

// sshPrelude makes the clients use the configuration $F. The function try only shows whether a login works, because the
// messages of a refusal differ.
const sshPrelude = `A=ann@$H; export RSYNC_RSH="ssh -F $F" GIT_SSH_COMMAND="ssh -F $F"
ssh() { command ssh -F $F "$@"; }
scp() { command scp -F $F "$@"; }
sftp() { printf -- '-@%s\n' "$@" | command sftp -q -F $F -b - $A:w 2>&1; }
try() { ssh "${1:-ann}@$H" echo admitted 2>/dev/null; echo "login $?"; }
`

// listFiles describes the files below the working directory.
const listFiles = `find . -name .git -prune -o -name '*.git' -prune -o -printf '%p %y %m %u:%g %n %l\n' | sort
find . -name .git -prune -o -name '*.git' -prune -o -type f -exec md5sum {} + | sort`

const (
	admitted = "admitted\nlogin 0"
	refused  = "login 255"
)

func accountCases() []sshCase {
	account := func(name, setup, undo, want string) sshCase { return sshCase{name, setup, undo, "try", want} }
	return []sshCase{
		account("locked password", "usermod -L ann", "usermod -U ann", admitted),
		account("expired account", "usermod -e 1 ann", "usermod -e '' ann", refused),
		account("account that expires later", "usermod -e 2099-01-01 ann", "usermod -e '' ann", admitted),
		account("inactive password", "chage -d 1 -M 1 -I 1 ann", "chage -d $(date +%F) -M -1 -I -1 ann", refused),
		account("pam_access for sshd", `sed -i 's/^# *\(account.*pam_access\)/\1/' /etc/pam.d/sshd
echo -:ann:ALL > /etc/security/access.conf`, ": > /etc/security/access.conf", refused),
		account("missing shell", "usermod -s /bin/missing ann", "usermod -s /bin/bash ann", refused),
		account("shell nologin", "usermod -s /usr/sbin/nologin ann", "usermod -s /bin/bash ann", "not available.\nlogin 1"),
		account("shell false", "usermod -s /bin/false ann", "usermod -s /bin/bash ann", "login 1"),
		{"unknown account", "", "", "try nobody-here", refused},
		{"account by number", "", "", "try 0", refused},
		{"nologin file", "echo later > /etc/nologin", "rm /etc/nologin", "try; try root", refused + "\n" + admitted},
		{"expired account and scp", "usermod -L -e 1 ann", "usermod -U -e '' ann",
			"echo x > f; scp f $A:w 2>/dev/null || echo failed", "failed"},
		{"expired account and forwarding", "usermod -e 1 ann", "usermod -e '' ann",
			"ssh -W 127.0.0.1:22 $A 2>/dev/null", "status 255"},
		{"account of a directory service", "", "", "ssh dora@$H 'id; pwd'", "(lab)"},
		{"groups", "", "", "ssh $A id", "(adm)"},
		{"login id", "", "", "ssh $A 'cat /proc/self/loginuid; echo; sudo cat /proc/self/loginuid'", "1000\n1000"},
		{"missing home", "sed -i s,/home/ann,/nowhere, /etc/passwd", "sed -i s,/nowhere,/home/ann, /etc/passwd",
			"ssh $A pwd", "Could not chdir"},
		{"home created by PAM", "rm -rf /home/dora; echo session optional pam_mkhomedir.so silent >> /etc/pam.d/common-session",
			"sed -i /mkhomedir/d /etc/pam.d/common-session", "ssh dora@$H pwd", "/home/dora\n"},
		{"limits", "echo ann - nofile 777 > /etc/security/limits.d/ann.conf", "rm /etc/security/limits.d/ann.conf",
			"ssh $A 'ulimit -Sn; ulimit -Hn; umask'", "777\n777"},
	}
}

func shellCases() []sshCase {
	// The reference lists these variables as differences. The numbers of sessions and terminals change with each login.
	const environment = `env | sort | grep -v -e ^MAIL= -e ^MOTD_SHOWN= |
sed -E 's/^(PATH|SSH_CLIENT|SSH_CONNECTION|SSH_TTY|XDG_SESSION_[A-Z]*)=.*/\1/'`
	const noisy = "echo 'echo Welcome' > /etc/profile.d/noisy.sh"
	const quiet = "rm /etc/profile.d/noisy.sh"
	return []sshCase{
		{"environment", "echo SITE=lab > /etc/environment", ": > /etc/environment", `ssh $A "` + environment + `"`, "SITE=lab"},
		{"environment with a terminal", "", "", `TERM=vt100 ssh -tt $A "` + environment + `"`, "TERM=vt100"},
		{"locale", "", "", "ssh -o SetEnv='LC_TIME=C.UTF-8 OTHER=1' $A 'echo $LC_TIME/$OTHER/'", "C.UTF-8//"},
		{"no login shell for commands", noisy, quiet, "ssh $A 'echo $0; shopt -q login_shell || echo plain'", "bash\nplain"},
		{"archive despite a profile", noisy, quiet, "ssh $A 'echo x > w/f; tar cz w' | tar tz", "w/f"},
		{"login shell without a command", noisy, quiet, "echo 'echo $0' | ssh -T $A", "Welcome\n-bash"},
		{"bashrc", "sed -i '1i FROM=bashrc' ~ann/.bashrc", "sed -i 1d ~ann/.bashrc", "ssh $A 'echo $FROM'", "bashrc"},
		{"another shell", "usermod -s /bin/dash ann", "usermod -s /bin/bash ann", "ssh $A 'echo $0 $SHELL'", "dash /bin/dash"},
		{"quoting and invalid UTF-8", "", "", `ssh $A "printf %s '$(printf '\377')' \"a  b\" '\$x' | od -An -c"`, "377"},
		{"descriptors", "", "", "ssh $A 'ls /proc/$$/fd; true'", "0\n1\n2\n--"},
		{"exit status and streams", "", "", "ssh $A 'echo out; echo err >&2; exit 42'", "status 42"},
		{"unknown command", "", "", "ssh $A no-such-command", "status 127"},
		{"reopened streams", "", "", "echo in | ssh $A 'cat /dev/stdin > /dev/stdout; echo err > /dev/stderr'", "in\n"},
		{"large input", "", "", "seq 1000000 | ssh $A 'tee w/f' | tail -1", "1000000"},
		{"unread input", "", "", "yes | ssh $A head -1", "y\n"},
		{"unread output", "", "", "{ timeout 20 ssh -F $F $A yes; echo ended $? >&2; } | head -1", "ended 255"},
		{"OOM score", "", "", "ssh $A cat /proc/self/oom_score_adj", "0\n"},
		{"no input", "", "", "ssh -n $A 'wc -c'", "0\n"},
		{"background job with the output", "", "", "ssh $A '(sleep 1; echo late) & echo early'", "early\nlate"},
		{"terminal", "", "", `ssh -tt $A 'stat -c %U:%G:%a $(tty); echo controlling > /dev/tty; exit 3'`, "ann:tty"},
		{"no terminal", "", "", "ssh $A tty", "not a tty"},
		{"forwarding", "", "", "echo | ssh -W 127.0.0.1:22 $A | head -c 15", "SSH-2.0-OpenSSH"},
	}
}

func signalCases() []sshCase {
	// leave ends the client once the command has printed a line.
	const leave = `leave() { mkfifo p; command ssh -F $F "$@" > p 2>/dev/null & read line < p; kill $!; wait; rm p; }; `
	const await = `; ssh $A 'touch w/go; until test -e w/done; do sleep 0.1; done; echo finished'`
	const work = `echo; until test -e w/go; do sleep 0.1; done; touch w/done`
	return []sshCase{
		{"killed command", "", "", "ssh $A 'kill -KILL $$'", "status 255"},
		{"killed child", "", "", `ssh $A 'sh -c "kill -TERM \$\$"; exit $?'`, "status 143"},
		// The guest can inherit that glibc's private signal 32 is ignored, and no program can reset that.
		{
			"signal dispositions", "", "", "ssh $A 'grep -E ^Sig[BI] /proc/self/status' | sed 's/80000000$/00000000/'",
			"SigIgn:\t0000000000000000",
		},
		{"own process group", "", "", `ssh $A 'trap "echo caught" TERM; kill 0; echo alive'`, "caught\nalive"},
		{"Ctrl-C", "", "", `mkfifo p; { read line < p; printf '\3'; } |
ssh -tt $A 'stty -echo; trap "exit 9" INT; echo; while :; do sleep 0.1; done' > out &
until test -s out; do sleep 0.1; done; echo > p; wait $!`, "status 9"},
		{"command outlives its client", "", "", leave + "leave $A '" + work + "'" + await, "finished"},
		{"nohup outlives its terminal", "", "", leave + `leave -tt $A 'trap "" HUP; ` + work + "'" + await, "finished"},
		{"hangup", "", "", leave + `leave -tt $A 'trap "touch w/done; exit" HUP; echo; while :; do sleep 0.1; done'` + await,
			"finished"},
		{"hangup below sudo and su", "", "", leave + `leave -tt $A "sudo su - -c 'echo; exec sleep 4242'"
ssh $A 'for i in $(seq 50); do pgrep -f "^sleep 4242" >/dev/null || exec echo gone; sleep 0.1; done'`, "gone"},
		{"gap in the network", "", "nft flush ruleset", `ssh root@$H 'nft "add table inet gap; add chain inet gap in {type filter hook input priority 0; policy drop;}"
sleep 8; nft delete table inet gap; echo survived'`, "survived"},
	}
}

func transferCases() []sshCase {
	const local = "mkdir -p d/e; seq 100000 > d/f; chmod 640 d/f; chmod 750 d/e; ln -s f d/l; touch -d 2020-01-01 d/f; "
	const remote = "cd ~ann/w; mkdir d empty; echo a > a; echo b > b; echo f > d/f; ln -s d l; chown -hR ann: ."
	const commit = "git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m first"
	return []sshCase{
		{"scp to the host", "", "", local + "scp -rp d $A:w; ssh $A stat -c %y w/d/f", "2020-01-01"},
		{"scp from the host", remote, "", "scp -r $A:w/d $A:'w/[ab]' .", "./d/f f"},
		{"scp with a tilde", remote, "", "scp $A:~/w/a . && scp $A:~ann/w/b .", "status 0"},
		{"scp over a longer file", remote, "", ": > a; scp a $A:w/a", "status 0"},
		{"scp with the old protocol", "", "", local + "scp -O -rp d $A:w && scp -O $A:w/d/f back", "./back f"},
		{"scp without permission", "", "", "echo x > f; scp f $A:/root/f", "Permission denied"},
		{"scp of a missing file", "", "", "scp $A:w/missing .", "No such file"},
		{"scp ends quietly", "", "", "echo x > f; for i in 1 2 3 4 5 6 7 8; do scp f $A:w || exit; done", "status 0"},
		{"sftp rmdir", remote, "", "sftp 'rmdir a' 'rmdir d' 'rmdir l' 'rmdir empty'", "./a f"},
		{"sftp rm", remote, "", "sftp 'rm empty' 'rm l' 'rm a' 'rm missing'", "./empty d"},
		{"sftp plain rename", remote, "", "sftp 'rename -l a b' 'rename -l d empty' 'rename -l a c'", "./c f"},
		{"sftp rename", remote, "", "sftp 'rename a b' 'rename b d'", "Failure"},
		{"sftp mkdir", remote, "", "sftp 'mkdir d' 'mkdir new' 'mkdir x/y'", "./new d"},
		{"sftp links", remote, "", "sftp 'ln a hard' 'ln -s a soft' 'ln -s a b'", "./soft l"},
		{"sftp attributes", remote, "", "sftp 'chmod 4750 a' 'chgrp 4 b' 'chown 0 b' 'chgrp -h 4 l'", "./a f 4750"},
		{"sftp cd and ls", remote, "", "sftp 'ls -1' 'cd l' pwd 'ls -1' 'cd f' 'cd missing'", "/home/ann/w/d"},
		{"sftp resumes", remote, "", `printf 'a\nmore\n' > a; printf b > b; sftp 'reput a' 'reget b'; ssh $A cat w/a`, "more"},
		{"sftp copies", remote, "", "sftp 'cp a copy' 'put -f /etc/passwd synced' 'df -i' | wc -l", "./copy f"},
		{"rsync", "echo 'echo Welcome' > /etc/profile.d/noisy.sh", "rm /etc/profile.d/noisy.sh",
			local + "rsync -a d $A:w && rm d/l && rsync -aiO --delete d $A:w && rsync -a $A:w/d/ back", "deleting"},
		{"git", "echo 'echo Welcome' > /etc/profile.d/noisy.sh", "rm /etc/profile.d/noisy.sh",
			"ssh $A git init -q --bare -b main w/r.git; git init -q -b main a; cd a; " + commit +
				"; git push -q $A:w/r.git main; cd ..; git clone -q $A:w/r.git b; git -C b log --format=%s", "first"},
		{"git-shell", "usermod -s /usr/bin/git-shell ann", "usermod -s /bin/bash ann", "ssh $A id", "unrecognized command"},
	}
}

// startWithSSHD returns a rig whose guest runs the packaged agent and sshd. It has the local account ann, and dora from
// another source of NSS. The files sshd and muster in the rig's directory configure the client for each route.
func startWithSSHD(t *testing.T) *rig {
	r := startNode(t)
	r.guest = guest.Boot(t, guest.Options{Network: r.net, Hostname: host, Packages: []string{
		"openssh-server", "rsync", "git", "libpam-systemd", "libnss-extrausers",
	}})
	r.installService(r.manyUseToken())
	r.write("/etc/systemd/system/muster-agent.service.d/oom.conf", "[Service]\nOOMScoreAdjust=100\n")
	r.sh("systemctl daemon-reload")
	r.startService(host)

	out, err := r.asAdministrator("ssh-keygen", "-qt", "ed25519", "-N", "", "-f", "key").CombinedOutput()
	if err != nil {
		t.Fatalf("ssh-keygen: %v: %s", err, out)
	}

	r.guest.Put(t, filepath.Join(r.dir, "key.pub"), "/etc/ssh/keys", 0o644)
	r.sh(`useradd -m -u 1000 -s /bin/bash -G adm -p x ann; touch ~ann/.hushlogin; echo 'ann ALL=NOPASSWD: ALL' > /etc/sudoers.d/ann
echo 127.0.1.1 ` + host + ` >> /etc/hosts
cd /var/lib/extrausers; echo dora:x:5000:5000::/home/dora:/bin/sh > passwd; echo 'dora:*:20000:0:99999:7:::' > shadow
printf 'dora:x:5000:\nlab:x:5001:dora\n' > group; sed -i -E 's/^(passwd|group|shadow):.*/& extrausers/' /etc/nsswitch.conf
install -d -o dora /home/dora
echo AuthorizedKeysFile /etc/ssh/keys > /etc/ssh/sshd_config.d/test.conf; systemctl restart ssh`)

	const both = "LogLevel ERROR\nBatchMode yes\n"
	r.local("muster", both+r.muster("ssh", "--config"))
	r.local("sshd", both+fmt.Sprintf("HostName %s\nIdentityFile %s/key\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n",
		r.guest.Address, r.dir))
	return r
}

// sshResult runs a case through a route, and returns its output, its exit status and the files on both sides.
func (r *rig) sshResult(c sshCase, route string) string {
	r.sh("rm -rf ~ann/w; install -d -o ann -g ann ~ann/w\n" + c.setup)
	dir := filepath.Join(r.dir, "client")
	r.must(os.RemoveAll(dir))
	r.must(os.Mkdir(dir, 0o755))

	var stdout, stderr strings.Builder
	cmd := r.asAdministrator("sh", "-c", sshPrelude+c.script)
	cmd.Dir = dir
	cmd.Env = append(cmd.Env, "F="+filepath.Join(r.dir, route), "H="+host+".muster")
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	_ = cmd.Run() // the exit status is a part of the result

	list := r.asAdministrator("sh", "-c", listFiles)
	list.Dir = dir
	local, err := list.Output()
	r.must(err)
	remote := r.sh(cmp.Or(c.undo, "true") + "\ncd /home/ann/w\n" + listFiles)
	return fmt.Sprintf("%s-- error output\n%s-- status %d\n-- on the client\n%s-- on the host\n%s",
		&stdout, &stderr, cmd.ProcessState.ExitCode(), local, remote)
}

func TestSessionsBehaveLikeOpenSSH(t *testing.T) {
	r := startWithSSHD(t)
	for _, cases := range [][]sshCase{accountCases(), shellCases(), signalCases(), transferCases()} {
		for _, c := range cases {
			t.Run(c.name, func(sub *testing.T) {
				r.t = sub
				defer func() { r.t = t }()

				want := r.sshResult(c, "sshd")
				if got := r.sshResult(c, "muster"); got != want || !strings.Contains(want, c.want) {
					sub.Errorf("%s\nshould show %q\n== through sshd\n%s\n== through Muster\n%s", c.script, c.want, want, got)
				}
			})
		}
	}

	t.Run("killing a session", func(sub *testing.T) {
		r.t = sub
		defer func() { r.t = t }()
		(&sessionRig{rig: r}).killSessionWithDaemons()
	})
}

// killSessionWithDaemons kills a session whose shells have exited. PAM has moved their daemons to other scopes.
func (r *sessionRig) killSessionWithDaemons() {
	const ssh = "ssh -F muster -S control ann@" + host + ".muster "
	r.background("sh", "-c", "exec "+ssh+"-MN")
	r.client(`until test -e control; do sleep 0.1; done
`+ssh+`'trap "" HUP TERM; setsid sleep 5001 >/dev/null 2>&1 &'
`+ssh+`'sudo -b setsid sleep 5002 >/dev/null 2>&1'`, 0)
	r.waitSh("pgrep -f '^sleep 5001'; pgrep -f '^sleep 5002'")
	r.muster("session", "kill", r.newestSession().ID)
	r.waitSh("! pgrep -f '^sleep 500[12]'")
}

func TestRecordingsHaveInputWithoutATerminalAndNoSecrets(t *testing.T) {
	r := &sessionRig{rig: start(t)}
	r.install(`{"name": "db", "parameters": [{"name": "Password", "key": "password", "value": "hunter2hunter2",
		"schema": {"type": "string", "secret": true}}], "files": [{"name": "f", "path": "/f", "mode": "644"}]}`,
		"f", "password=${password}\n")
	for client, want := range map[string]string{
		"echo 'touch /root/x' | muster ssh root@web1 -- -T":                                         "< touch /root/x",
		"echo 'echo hunter2hunter2' | muster ssh root@web1 sh":                                      "< echo ********",
		"muster ssh root@web1 -- -tt cat /f":                                                        "password=********",
		"muster ssh root@web1 -- 'head -c 14 /f; sleep 1; echo other >&2; sleep 1; tail -c +15 /f'": "other\r\n********",
		"muster ssh root@web1 -- TOKEN=hunter2hunter2 head -1 /f":                                   "TOKEN=******** head",
	} {
		r.client(client, 0)
		if out := r.waitMuster([]string{"session", "play", r.newestSession().ID}, want); strings.Contains(out, "hunter2") {
			t.Errorf("the recording of %s has the secret:\n%s", client, out)
		}
	}
}
