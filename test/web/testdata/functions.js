// Checks the pure functions of the interface. It gets a function that imports a module, and returns what has failed.
async (load) => {
  const modules = [
    "api",
    "cast",
    "fleet",
    "query",
    "router",
    "schema",
    "text",
    "parts/activity",
    "parts/credentials",
    "parts/diff",
    "parts/host-grid",
    "screens/host-action",
    "screens/host-facts",
    "screens/palette",
  ];
  const ui = Object.assign({}, ...(await Promise.all(modules.map(load))));
  const failures = [];
  const check = (compute, want) => {
    const got = JSON.stringify(compute());
    if (got !== JSON.stringify(want)) failures.push(`${compute}: ${got}, want ${JSON.stringify(want)}`);
  };

  check(() => ui.splitQuery(' a  env:"b c" (d or e) "open end'), ["a", 'env:"b c"', "(d or e)", '"open end']);
  check(() => ui.parseTerm('-label.x:a,"b,c"'), { negated: true, key: "label.x", values: ["a", "b,c"] });
  for (const name of ["a b", 'a"b', "a\\", "*", "a,b", "(", "é:"]) check(() => ui.valuesOf(`x ${ui.term("k", name)} y`, "k"), [name]);
  check(() => ui.toggleValue("web state:failed", "state", "drifted"), "state:failed,drifted web");
  check(() => ui.toggleValue("web state:failed", "state", "failed"), "web");
  check(() => ui.toggleValue("a or b", "state", "failed"), "state:failed (a or b)");
  const matches = (query) => ui.matcher(query)({ name: "Web 1", by: ["ops", "dev"] });
  check(() => ["", "WEB by:dev", "by:", "-by:ops", "by:op", "web x"].map(matches), [true, true, true, false, false, false]);

  const now = new Date(2030, 5, 10, 12).getTime();
  const ago = (seconds) => ui.timeText(now - seconds * 1000, now);
  check(
    () => [59, 60, 86399, 86400, 365 * 86400, -120].map(ago),
    ["just now", "1 min ago", "23 h ago", "9 Jun", "10 Jun 2029", "in 2 min"],
  );
  check(() => [0, 1, 1234567].map((n) => ui.count(n, "host")), ["0 hosts", "1 host", "1,234,567 hosts"]);
  check(() => ["agent offline", "site.conf drifted"].map(ui.sentence), ["Agent offline", "site.conf drifted"]);
  check(() => ui.command("set", "--server=http://evil", "-", { org: "o" }), "muster set --org o -- --server=http://evil -");
  check(() => ui.withFlags(ui.command("set", "a -- b", -1), { batch: 2 }), "muster set 'a -- b' --batch 2 -- -1");
  check(() => ui.withFlags(ui.command("it's", { q: "--" }), { batch: 2 }), `muster 'it'\\''s' -l '--' --batch 2`);
  check(() => ui.shellWord("a\x03b\\c"), String.raw`'a'"$(printf '\3')"'b'\\'c'`);
  check(() => ui.validate(ui.formOf({ constructor: { type: "string", required: true } }), {}), ["This is required."]);
  check(() => ui.definitionCommand("edit", { application: "web", org: "o" }, { locked: ui.OFF }), "muster app edit web --locked=false --org o");
  check(() => ui.apiCommand("POST", "/groups/", { name: "a b", description: "" }), "muster api POST groups/ --field 'name=a b'");
  check(() => ui.command("a", 0, "$(it's)", { org: "b c", all: true, env: "" }), `muster a 0 '$(it'\\''s)' --org 'b c' --all`);
  check(() => ui.csv([["=1+1;=2", 'a,"b"', -1, undefined]]), `'=1+1;'=2,"a,""b""",-1,\n`);

  check(() => ui.match("/o/:org/hosts/:env/:host/:tab?", ui.hostURL("a b", "?#", "é")), { org: "a b", env: "?#", host: "é" });
  check(() => ["/o", "/o/a/b", "/o/%E0"].map((path) => ui.match("/o/:org", path)), [null, null, null]);
  check(() => ui.withQuery("/a?b=1&c=2", { b: "", d: "x:y &z", e: 0 }), "/a?c=2&d=x:y+%26z&e=0");
  check(() => ui.resultURL({ type: "host", path: "/organizations/a/environments/b%20c/hosts/d" }), "/o/a/hosts/b%20c/d");
  check(() => JSON.stringify(ui.parseJSON('{"a":[3.10,9007199254740993,1.5]}')), '{"a":[3.10,9007199254740993,1.5]}');
  check(() => ["8080", "3.10", "true", "[1]", "a"].map(ui.settingValue), [8080, "3.10", true, [1], "a"]);
  check(() => ui.argvOf({ line: " df  -h /" }), ["df", "-h", "/"]);
  for (const line of ["a | b", "A=1 b", "echo $HOME", "ls *", "echo 'a b'"]) check(() => ui.argvOf({ line }), ["sh", "-c", line]);
  check(() => ui.argvOf({ line: `a="b c" '' $d`, scripted: true }), ["a=b c", "", "$d"]);
  check(() => ui.parseCast('{"width":1e9,"height":-1}\n[2,"r","99999x30"]\n[1,"m","exec: ls"]\nnull\n[3,"o",7]\n[4,"o","cut'), {
    size: [500, 2],
    frames: [{ time: 2, size: [500, 30] }],
    markers: [{ time: 2, text: "exec: ls" }],
    length: 2,
    damaged: 3,
  });
  check(
    () => ui.flatten({ a: [1, { b: null }] }).map(Object.values),
    [
      ["a.0", "1"],
      ["a.1.b", "null"],
    ],
  );

  const described = (verb, subject, rest) => ui.describeRecord({ message: "other words", verb, subject, ...rest });
  check(() => described("created", "environments/Prod/settings/port"), ["created setting", "port", "in Prod"]);
  check(() => described("reapply", "environments/Prod/hosts/content/drift"), ["reapplied host", "content", "in Prod"]);
  check(() => described("created", "environments/Prod/hosts/a/applications/web"), ["installed", "web", "on a"]);
  const run = { title: "Workflow w", object: "organizations/o/workflows/w/_run", note: "; check: true" };
  check(() => described("started", undefined, run), ["ran workflow", "w; check: true"]);
  check(() => described("requested", undefined, run), ["requested", "Workflow w; check: true"]);
  check(() => ui.describeRecord({ message: "shared a/b with c" }), ["shared a/b with c"]);
  check(() => ui.inWords("reapply applications/web/files/site on a"), "Reapply file site of web on a");
  check(() => ["Mozilla/5.0 (X11; Linux) Chrome/1 Safari/2", "muster login"].map(ui.clientName), ["Chrome on Linux", "muster login"]);
  const settingURL = (level) => ui.resultURL({ type: "setting", name: "k", path: `/organizations/a${level}/settings/k` });
  check(() => ["", "/environments/b"].map(settingURL), ["/o/a/settings?key=k", "/o/a/settings?env=b&key=k"]);
  const noNewline = "\\ No newline at end of file\n";
  check(() => [noNewline, ""].map((end) => ui.parseDiff(`@@ -1 +1 @@\n-a\n${noNewline}+b\n${end}`).length), [2, 3]);

  const lines = ui.parseDiff("--- a\n+++ b\n@@ -3,2 +3,3 @@\n same\n--- old\n+++ new\n+more\n@@ -9 +10 @@\n-last\n");
  check(
    () => lines.map(({ kind, before, after, text }) => [kind, before, after, text].join()),
    ["gap,,,2 unchanged lines", ",3,3,same", "del,4,,-- old", "add,,4,++ new", "add,,5,more", "gap,,,4 unchanged lines", "del,9,,last"],
  );
  check(() => ui.sideBySide(lines.slice(1, 5)).map((line) => line.text), ["same", "same", "-- old", "++ new", null, "more"]);

  const squares = ui.squares(Array.from({ length: 10_000 }, (_, i) => ({ state: i === 9998 ? "failed" : "succeeded" })));
  check(() => [squares.length, squares.at(-2).state, squares.at(-1).state], [2000, "succeeded", "failed"]);
  check(() => ui.squares([]), []);
  return failures.join("\n");
};
