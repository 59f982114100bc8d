// Animates each trace on the page. The scene, from `animation.py`, gives each time as a place on the
// timeline, from 0 to 1. So the animation slows down where the timeline is stretched.
const [WIDTH, HEIGHT, RADIUS, DISC] = [400, 400, 118, 30];
const [CROWD, SIDE] = [7, 70]; // from this many members, captions need this much room at the sides
const LANE = 6; // the distance of a message from the straight line between two members
const LINE = 14; // the height of a line in a label
const TURNS = [0, 1, -1, 2, -2, 3, -3, 4, -4, 5, -5, 6].map((n) => (n * Math.PI) / 6);
const RULER = Object.assign(document.createElement("canvas").getContext("2d"), { font: "12px system-ui, sans-serif" });
const LOG_LINES = 12; // the number of lines in the log
const [COLUMNS, CELL] = [20, 42]; // the most entries shown of the members' logs, and their width
const LEAST_FLIGHT_S = 0.35; // the shortest time for which a message is visible while playing

const VIEW = `${CONTROLS}
  <div class="stage">
    <svg class="ring" role="img"></svg>
    <ol class="log" aria-label="What happened last"></ol>
  </div>
  <div class="entries"></div>`;

class TracePlayer extends Player {
  constructor(root) {
    super(root, VIEW);
    this.timeline = this.inline(root.querySelector(".timeline"));
    this.now = document.createElementNS("http://www.w3.org/2000/svg", "line");
    this.now.setAttribute("class", "now");
    this.now.setAttribute("y2", this.scene.rows);
    this.timeline.append(this.now);
    this.inline(root.querySelector(".messages"));
    this.timeline.after(this.element);
    [this.ring, this.log, this.entries] = this.find(".ring", ".log", ".entries");
    this.side = this.scene.members.length >= CROWD ? SIDE : 0;
    this.ring.setAttribute("viewBox", `${-this.side} 0 ${WIDTH + 2 * this.side} ${HEIGHT}`);
    this.lines = this.logLines();
    const [back, next] = this.find(".back", ".next");
    back.before(this.skipButton("«", "Previous event (Shift+←)", -1));
    next.after(this.skipButton("»", "Next event (Shift+→)", 1));
    [back.title, next.title] = ["Previous message (←)", "Next message (→)"];
    this.timeline.addEventListener("click", (event) => {
      const box = this.timeline.getBoundingClientRect();
      this.jump((event.clientX - box.left) / box.width);
    });
    this.show();
  }

  // Replace an image by its SVG, which uses the page's colours, and to which marks can be added.
  inline(image) {
    if (image.tagName !== "IMG") return image;
    const bytes = Uint8Array.from(atob(image.src.split(",")[1]), (letter) => letter.charCodeAt(0));
    const box = document.createElement("div");
    box.innerHTML = new TextDecoder().decode(bytes);
    const picture = box.firstElementChild;
    picture.classList.add(image.className);
    image.replaceWith(picture);
    return picture;
  }

  skipButton(textContent, title, direction) {
    const onclick = () => this.step(direction, true);
    return Object.assign(document.createElement("button"), { textContent, title, ariaLabel: title, onclick });
  }

  // The events, requests and syncs, and each message but heartbeats when it leaves and when it arrives.
  logLines() {
    const { members, messages, events, io } = this.scene;
    const spoken = messages.filter(([, , , , words]) => !words.startsWith("heartbeat"));
    const ends = spoken.map(([, at, from, to, words, fate]) =>
      fate === "lost"
        ? [at, `${members[to]} does not receive from ${members[from]}: ${words}`]
        : [at, `${members[to]} receives from ${members[from]}: ${words}`],
    );
    const broadcasts = Map.groupBy(spoken, ([at, , from, , words]) => `${at} ${from} ${words}`);
    const starts = [...broadcasts.values()].map((copies) => {
      const [[at, , from, , words]] = copies;
      return [at, `${members[from]} sends to ${copies.map(([, , , to]) => members[to]).join(", ")}: ${words}`];
    });
    return [...ends, ...events, ...io, ...starts].sort(([a], [b]) => a - b); // at one time, causes come first
  }

  stops(isLarge) {
    return [...(isLarge ? this.scene.events : this.lines).map(([at]) => at), 0, 1];
  }

  seconds(place) {
    const { knots } = this.scene;
    const after = Math.max(1, knots.findIndex(([at]) => at >= place));
    const [[from, begin], [to, end]] = [knots[after - 1], knots[after]];
    return begin + ((place - from) / (to - from)) * (end - begin);
  }

  time(place) {
    return `${this.seconds(place).toFixed(4)} s`;
  }

  draw() {
    this.clock.textContent = this.time(this.place);
    for (const end of ["x1", "x2"]) this.now.setAttribute(end, `${this.place * 100}%`);
    const states = this.states();
    this.taken = states.map((_, member) => [...this.at(member), DISC, DISC]);
    this.ring.innerHTML = this.links() + this.members(states) + this.messages();
    this.entries.innerHTML = this.scene.entries.length ? this.logs(states) : "";
    this.ring.setAttribute("aria-label", this.told);
    const latest = this.lines.filter(([at]) => at <= this.place).slice(-LOG_LINES);
    const last = latest.length ? `, ${latest.at(-1)[1]}` : "";
    this.scrub.setAttribute("aria-valuetext", this.time(this.place) + last);
    this.log.innerHTML = latest
      .reverse()
      .map(([at, words]) => {
        const kind = at === latest[0][0] ? "current" : "";
        return `<li class="${kind}"><time>${this.time(at)}</time><span>${escape(words)}</span></li>`;
      })
      .join("");
  }

  at(member) {
    const angle = (2 * Math.PI * member) / this.scene.members.length - Math.PI / 2;
    return [WIDTH / 2 + RADIUS * Math.cos(angle), HEIGHT / 2 + RADIUS * Math.sin(angle)];
  }

  // Lines of text at a distance from a point, as near to an angle as the earlier labels allow.
  // Without any room, there is no label. A box is its center and half its size.
  label(lines, [x, y], distance, angle) {
    const [w, h] = [Math.max(...lines.map(([, text]) => RULER.measureText(text).width)) / 2 + 2, (LINE * lines.length) / 2];
    const boxes = [distance, distance + LINE, distance + 2 * LINE].flatMap((far) =>
      TURNS.map((turn) => {
        const [dx, dy] = [Math.cos(angle + turn), Math.sin(angle + turn)];
        const reach = Math.min((far + w) / Math.abs(dx), (far + h) / Math.abs(dy));
        return [Math.max(w - this.side, Math.min(x + dx * reach, WIDTH + this.side - w)), y + dy * reach, w, h];
      }),
    );
    const isFree = ([cx, cy]) =>
      Math.abs(cy - HEIGHT / 2) + h <= HEIGHT / 2 &&
      this.taken.every(([ox, oy, ow, oh]) => Math.abs(cx - ox) >= w + ow || Math.abs(cy - oy) >= h + oh);
    const box = boxes.find(isFree);
    if (!box) return "";
    this.taken.push(box);
    return lines
      .map(([kind, text], n) => `<text class="${kind}" x="${box[0]}" y="${box[1] - h + LINE * n + 11}">${escape(text)}</text>`)
      .join("");
  }

  lasts(begin, end) {
    return begin <= this.place && (this.place < end || end === 1);
  }

  states() {
    const past = (list) => list.filter(([at]) => at <= this.place);
    const states = this.scene.members.map((name) => ({ name, role: "", term: "", commit: 0, last: 0, runs: [] }));
    for (const [, member, role, term] of past(this.scene.roles)) {
      Object.assign(states[member], { role, term });
    }
    for (const [, member, index] of past(this.scene.commits)) states[member].commit = index;
    for (const [, member, last, runs] of past(this.scene.entries)) {
      Object.assign(states[member], { last, runs: this.scene.runs[runs] });
    }
    for (const [begin, end, member, why] of this.scene.outages) {
      if (this.lasts(begin, end)) states[member].outage = why || "cut off";
    }
    for (const [begin, end, member, text] of this.scene.disks) {
      if (this.lasts(begin, end)) states[member][text === "sync" ? "isSyncing" : "disk"] = text;
    }
    return states;
  }

  // The entries at the end of each log and at each commit index, and as many before as fit.
  logs(states) {
    const ends = [...states.map(({ last }) => last), ...states.map(({ commit }) => commit)];
    const shown = new Set();
    const room = Math.min(COLUMNS, Math.max(4, Math.floor(this.entries.clientWidth / CELL) - 2));
    for (let back = 0; back < COLUMNS; back++) {
      for (const end of ends) if (end > back && shown.size < room) shown.add(end - back);
    }
    const columns = [...shown]
      .sort((a, b) => a - b)
      .flatMap((index) => (index === 1 || shown.has(index - 1) ? [index] : [0, index]));
    const rows = states.map(({ name, commit, last, runs }, member) => {
      const cells = columns.map((index) => {
        const term = index <= last && runs.findLast(([first]) => first <= index)?.[1];
        if (!term) return "<td></td>";
        const kind = index <= commit ? "committed" : "uncommitted";
        return `<td class="${kind}" style="--term: ${this.scene.colors[term]}">${escape(term)}</td>`;
      });
      const head = [name, this.scene.duties[member]].filter(Boolean).join(" ");
      return `<tr><th>${escape(head)}</th>${cells.join("")}</tr>`;
    });
    const heads = columns.map((index) => `<th>${index || "…"}</th>`).join("");
    return `<p>Logs: each entry shows its ${this.scene.noun}, and is solid once committed</p>
      <table><thead><tr><th>index</th>${heads}</tr></thead><tbody>${rows.join("")}</tbody></table>`;
  }

  // Each direction of a faulty link is the half at its receiver.
  links() {
    const lines = this.scene.links.map(([begin, end, from, to, style]) => {
      const [[x1, y1], [x2, y2]] = [this.at(from), this.at(to)];
      const path = `M${(x1 + x2) / 2} ${(y1 + y2) / 2}L${x2} ${y2}`;
      return this.lasts(begin, end) ? `<path class="${style}" d="${path}"/>` : "";
    });
    return lines.join("");
  }

  members(states) {
    this.told = states
      .map(({ name, role, term, outage }) => `${name}: ${role} ${term}${outage ? `, ${outage}` : ""}`)
      .join("; ");
    const drawn = states.map(({ name, role, term, commit, outage, disk, isSyncing }, member) => {
      const { labels, duties, noun } = this.scene;
      const [x, y] = this.at(member);
      const caption = [
        ["caption", [...new Set([duties[member], role])].filter(Boolean).join(": ")],
        ["caption bad", outage?.replace(/ from .*/, "") ?? disk],
        ["caption", labels[member]],
        ["index", commit ? `${commit} committed` : ""],
      ].filter(([, text]) => text);
      const outward = Math.atan2(y - HEIGHT / 2, x - WIDTH / 2);
      return `<g class="${escape(role)}${outage ? " cut" : ""}">
        <circle class="halo" cx="${x}" cy="${y}" r="${DISC + 5}"/>
        <circle class="disc" cx="${x}" cy="${y}" r="${DISC}"/>
        <text class="in sync" x="${x}" y="${y - 17}">${isSyncing ? "sync" : ""}</text>
        <text class="name in" x="${x}" y="${y - (term ? 2 : -4)}">${escape(name)}</text>
        <text class="in ${noun}" x="${x}" y="${y + 14}">${term ? `${noun} ${escape(term)}` : ""}</text>
        ${caption.length ? this.label(caption, [x, y], DISC + 6, outward) : ""}
      </g>`;
    });
    return `<circle class="orbit" cx="${WIDTH / 2}" cy="${HEIGHT / 2}" r="${RADIUS}"/>${drawn.join("")}`;
  }

  messages() {
    const least = this.isPlaying ? LEAST_FLIGHT_S / this.scene.seconds : 0;
    const isCurrent = ([sent, received]) => sent === this.place || received === this.place;
    const said = new Map(); // a message to several members is labelled once
    const shapes = this.scene.messages
      .filter(([sent, received]) => sent <= this.place && this.place <= Math.max(received, sent + least))
      .sort((a, b) => isCurrent(b) - isCurrent(a)) // the first ones get room for a label
      .map((message) => {
        const [sent, received, from, to, words, fate] = message;
        const share = (this.place - sent) / Math.max(received - sent, least) || 0;
        const [[x1, y1], [x2, y2]] = [this.at(from), this.at(to)];
        const length = Math.hypot(x2 - x1, y2 - y1);
        const [dx, dy] = [(x2 - x1) / length, (y2 - y1) / length];
        // Draw a message to the right of the line, so that it does not cover its answer.
        const on = (way) => [x1 + dx * way - dy * LANE, y1 + dy * way + dx * LANE];
        const reach = (length - 2 * DISC) * (fate === "lost" ? 0.6 : 1);
        const [x, y] = on(DISC + reach * share);
        if (fate === "beat") return `<circle class="beat" cx="${x}" cy="${y}" r="3"/>`;
        const [[bx, by], [ex, ey]] = [on(DISC), on(length - DISC)];
        const [key, kind] = [`${from} ${words}`, isCurrent(message) ? " current" : ""];
        const text = fate === "lost" && share > 0.8 ? `✗ ${words}` : words;
        if (!said.has(key)) said.set(key, this.label([[`said${kind}`, text]], [x, y], 8, Math.atan2(dx, -dy)));
        return `<line class="way${kind}" x1="${bx}" y1="${by}" x2="${ex}" y2="${ey}"/>
          <circle class="${fate || "dot"}" cx="${x}" cy="${y}" r="6"/>`;
      });
    return [...shapes, ...said.values()].join("");
  }
}

for (const root of document.querySelectorAll(".raycons-trace[data-scene]")) {
  // A notebook can also contain the output of an earlier version, which brings its own script.
  if (root.dataset.scene.includes('"events":')) root.player ??= new TracePlayer(root);
}
