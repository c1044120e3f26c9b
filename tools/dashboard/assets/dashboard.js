// Keeps one stream open for the current URL while the tab is visible, and puts its HTML into the page's regions.
// The server escapes all HTML. This script only ever adds text.

const LINES_MAX = 5000;
const SILENCE_MAX_MS = 15000;
const RETRY_MS = 1000;
const TYPING_PAUSE_MS = 250;

const $ = (selector, within = document) => within.querySelector(selector);
const $$ = (selector, within = document) => [...within.querySelectorAll(selector)];
const parameters = () => new URLSearchParams(location.search);
const main = $('#main');

let stream = new AbortController();
let action = new AbortController();
let shownPage = '';
let shownUrl = location.href;
// Secrets are revealed until the next step, and never by a URL, which the browser's history would keep.
let isRevealed = false;
let lostConnection = '';
// The last event of each region, which may arrive before the layout that has the region.
const latest = new Map();
// A document shows one cluster for all its life, and names it in each link and request. A switch loads another document.
let context = parameters().get('context');
let pin = null;

function inContext(href) {
  const [path, search] = href.split(/\?(.*)/s);
  const query = new URLSearchParams(search);
  if (!context || query.get('context') === context) return href;
  query.set('context', context);
  return `${path}?${query}`;
}

// For links that are copied, or opened in a new tab.
function addContext(within) {
  for (const link of $$('a[href]', within)) link.setAttribute('href', inContext(link.getAttribute('href')));
}

function showContext() {
  history.replaceState(null, '', inContext(location.href.split('#')[0]));
  addContext(document);
}

// Patching the page

function parse(html) {
  const template = document.createElement('template');
  template.innerHTML = html;
  addContext(template.content);
  return template.content;
}

const keyOf = (node) => `${node.nodeName} ${node.getAttribute?.('id') ?? node.getAttribute?.('data-key') ?? ''}`;

// Changes only what differs, so that focus, selection, scroll positions and typed text survive.
function morphChildren(parent, wanted) {
  const unused = Map.groupBy([...parent.childNodes].reverse(), keyOf);
  const pairs = [...wanted.childNodes].map((node) => [unused.get(keyOf(node))?.pop(), node]);
  for (const nodes of unused.values()) nodes.forEach((node) => node.remove());
  let next = parent.firstChild;
  for (const [old, node] of pairs) {
    if (old && old === next) next = next.nextSibling;
    else parent.insertBefore(old ?? node, next);
    if (old && !old.isEqualNode(node)) morph(old, node);
  }
}

function morph(old, wanted) {
  if (old.nodeType !== Node.ELEMENT_NODE) return void (old.nodeValue = wanted.nodeValue);
  if (old.matches('[data-region], [data-keep]')) return;
  for (const name of new Set([...old.getAttributeNames(), ...wanted.getAttributeNames()])) {
    const value = wanted.getAttribute(name);
    if (name === 'open' || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
    if (name === 'value' && old.matches('input:not(:focus)')) old.value = value;
  }
  morphChildren(old, wanted);
}

function applyToRegion(event, region = document.getElementById(event.id)) {
  if (!region) return;
  const box = region.closest('.follow');
  const follows = box && box.scrollHeight - box.scrollTop - box.clientHeight < 40;
  if (event.do === 'append') {
    region.append(parse(event.html));
    for (let extra = region.childElementCount - LINES_MAX; extra > 0; extra--) region.firstChild.remove();
  } else if (event.do === 'set' || !region.hasChildNodes()) {
    morphChildren(region, parse(event.html));
    region.removeAttribute('data-stale');
  } else {
    region.dataset.stale = event.reason;
  }
  // The content security policy forbids style attributes.
  for (const run of $$('[data-fg], [data-bg]', region)) {
    Object.assign(run.style, { color: run.dataset.fg ?? '', background: run.dataset.bg ?? '' });
  }
  if (follows) box.scrollTop = box.scrollHeight;
}

// URLs of the same page differ only in its filters or its dialog.
function pageOf(href) {
  const url = new URL(href);
  return [url.pathname, ...['tab', 'ns', 'session', 'key', 'key64'].map((name) => url.searchParams.get(name))].join();
}

function applyLayout(event) {
  const page = pageOf(location.href);
  const isNew = page !== shownPage;
  shownPage = page;
  main.ariaBusy = 'false';
  if (isNew) main.replaceChildren();
  // An error must not replace what the user has typed.
  if (event.do === 'set' && $('#editor') && !$('#editor', parse(event.html))) return;
  applyToRegion(event, main);
  for (const region of $$('[data-region]:empty', main)) {
    if (latest.has(region.id)) applyToRegion(latest.get(region.id));
  }
  document.title = [$('h1')?.textContent, context, 'Fairlead'].filter(Boolean).join(' · ');
  if (isNew) {
    scrollTo(0, 0);
    if (!$('#bar input:focus')) ($('[autofocus]', main) ?? main).focus({ preventScroll: true });
  }
  $('dialog:not([open])')?.showModal();
  terminalSize.disconnect();
  if ($('#terminal')) terminalSize.observe($('#terminal'));
}

function showConnection() {
  // The vitals have the cause of what the other regions report.
  const stale = [latest.get('vitals'), ...latest.values()].find((event) => event?.do === 'stale');
  const reason = lostConnection || (stale ? `This page is not current: ${stale.reason}` : '');
  const setText = (node, text) => node.textContent === text || (node.textContent = text);
  setText($('#stale'), reason);
  setText($('#connection'), reason ? 'Stale' : 'Live');
  $('#connection').className = reason ? 'warn' : 'ok';
  main.classList.toggle('lost', Boolean(lostConnection));
  main.classList.toggle('stale', stale?.id === 'vitals');
}

let toastTimer;
function toast(message) {
  $('#toast').textContent = message;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => $('#toast').replaceChildren(), 5000);
}

// Requests

// Yields each server-sent event, and null for a heartbeat. EventSource can neither send the token nor POST.
async function* request(url, options) {
  const headers = { Accept: 'text/event-stream', Authorization: `Bearer ${localStorage.token}` };
  if (pin !== null) headers['Fairlead-Cluster'] = pin;
  const response = await fetch(location.origin + inContext(url), { ...options, headers });
  if (!response.ok) throw new Error(await response.text(), { cause: response.status });
  if (pin === null) {
    pin = response.headers.get('Fairlead-Cluster');
    context = new URLSearchParams(pin).get('context');
    showContext();
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const blocks = (rest + chunk.value).split('\n\n');
    rest = blocks.pop();
    for (const block of blocks) yield block.startsWith('data: ') ? JSON.parse(block.slice(6)) : null;
  }
}

async function connect() {
  stream.abort();
  // A browser has six connections per host, so a hidden tab gives its own up.
  if (document.hidden) return;
  const own = (stream = new AbortController());
  let reason = 'This page is not current: the dashboard does not respond.';
  let watchdog = setTimeout(() => own.abort(), SILENCE_MAX_MS);
  const query = parameters();
  if (isRevealed) query.set('reveal', '1');
  latest.clear();
  try {
    for await (const event of request(`${location.pathname}?${query}`, { signal: own.signal })) {
      if (own.signal.aborted) break;
      clearTimeout(watchdog);
      watchdog = setTimeout(() => own.abort(), SILENCE_MAX_MS);
      if (!event) continue;
      if (event.do !== 'append') latest.set(event.id, event);
      if (event.id === 'main') applyLayout(event);
      else applyToRegion(event);
      lostConnection = '';
      showConnection();
    }
  } catch (error) {
    if (error.cause) reason = error.message;
    else if (!own.signal.aborted) console.error(error);
  }
  clearTimeout(watchdog);
  if (stream !== own || document.hidden) return;
  lostConnection = reason;
  showConnection();
  setTimeout(() => stream === own && connect(), RETRY_MS);
}

async function post(path, body, result, signal) {
  try {
    for await (const event of request(path, { method: 'POST', body, signal })) {
      if (event?.do === 'go') {
        if (result.closest('#editor')) $('#editor').reset();
        // The object has changed, so an editor without edits starts anew. One with edits merges them later.
        if ($('#editor') && !hasEdits()) shownPage = '';
        navigate(event.url, true);
        toast(event.message);
      } else if (event) applyToRegion(event, result);
    }
  } catch (error) {
    if (signal?.aborted) return;
    const message = error.cause ? error.message : 'The connection was lost, and the action has stopped. It may have taken effect.';
    toast(message);
    if (signal) result.replaceChildren(Object.assign(document.createElement('p'), { className: 'notice bad', textContent: message }));
  }
}

async function submit(form, submitter) {
  if (form.ariaBusy === 'true') return;
  const body = new URLSearchParams(new FormData(form, submitter));
  const result = $('#outcome') ?? $('#result');
  result.replaceChildren();
  form.ariaBusy = 'true';
  action = new AbortController();
  await post(location.pathname, body, result, action.signal);
  form.ariaBusy = 'false';
  if (result.hasChildNodes()) result.scrollIntoView({ block: 'nearest' });
}

// Navigation

const hasEdits = () => $$('#editor textarea').some((text) => text.value !== text.defaultValue);

// Whether the page's text, if it has any, may go.
function mayLeave(href, reveals) {
  if (pageOf(href) === pageOf(shownUrl) && (reveals || !isRevealed)) return true;
  if (hasEdits() && !confirm('Discard your changes?')) return false;
  $('#editor')?.reset();
  return true;
}

function load(reveals) {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (token) localStorage.token = token;
  if ((parameters().get('context') || context) !== context) return location.reload();
  // At once, because a page keeps its content while the server is away.
  if (isRevealed && !reveals) {
    main.replaceChildren();
    shownPage = '';
  }
  isRevealed = reveals;
  const url = new URL(location.href);
  if (url.searchParams.has('reveal')) {
    url.searchParams.delete('reveal');
    history.replaceState(null, '', url);
  }
  showContext();
  shownUrl = location.href;
  for (const link of $$('#navigation a')) {
    link.ariaCurrent = `${location.pathname}/`.startsWith(`${link.pathname}/`) ? 'page' : null;
  }
  $('#menu').ariaExpanded = 'false';
  main.ariaBusy = 'true';
  action.abort();
  connect();
}

function navigate(to, replaces) {
  const url = new URL(to, location.href);
  if (parameters().has('ns') && !url.searchParams.has('ns')) url.searchParams.set('ns', parameters().get('ns'));
  const reveals = url.searchParams.has('reveal');
  if (!mayLeave(url.href, reveals)) return;
  url.searchParams.delete('reveal');
  history[replaces || url.href === location.href ? 'replaceState' : 'pushState'](null, '', url);
  load(reveals);
}

// Puts a form's fields into the URL, and returns to the first page.
function filter(form) {
  const query = parameters();
  ['after', 'after64', 'skip'].forEach((name) => query.delete(name));
  for (const [name, value] of new FormData(form)) {
    if (value || name === 'ns') query.set(name, value);
    else query.delete(name);
  }
  // An object is in one namespace, so choosing another leads to the list of its kind.
  const list = form.id === 'scope' && $('.heading > p a');
  navigate(list ? `${list.pathname}?${new URLSearchParams({ ns: query.get('ns') })}` : `?${query}`, form.id !== 'scope');
}

addEventListener('click', (event) => {
  const link = event.target.closest('a[href]');
  if (link && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey)) {
    event.preventDefault();
    if (link.closest('footer')) scrollTo(0, 0);
    navigate(link.href, link.matches('[data-cancel]'));
  } else if (event.detail > 1 && event.target.closest('form[method=post] button')) {
    // The second click of a double click would act on what the first has left, such as the next leader.
    event.preventDefault();
  } else if (event.target.id === 'menu') {
    event.target.ariaExpanded = event.target.ariaExpanded !== 'true';
    $('#navigation a').focus();
  } else if (event.target.id === 'skip') {
    main.focus();
  } else if (event.target.closest('#terminal') && getSelection().isCollapsed) {
    $('#terminal textarea').focus({ preventScroll: true });
  }
});

addEventListener('submit', (event) => {
  event.preventDefault();
  const form = event.target;
  if (form.method === 'post') return void submit(form, event.submitter);
  if (form.id === 'search') navigate(`/search?${new URLSearchParams(new FormData(form))}`);
  else filter(form);
  main.focus({ preventScroll: true });
});

// An object, a dialog or a namespace means something else in another cluster, so only the kind of page is kept.
addEventListener('change', ({ target }) => {
  if (!target.matches('#context select')) return;
  const query = new URLSearchParams({ context: target.value });
  // The user may decline to leave the editor, or come back.
  target.value = context;
  location.assign(`${location.origin}${location.pathname.split('/').slice(0, 3).join('/')}?${query}`);
});

let typingTimer;
addEventListener('input', ({ target, inputType, isComposing }) => {
  if (target.closest('#terminal')) {
    if (!isComposing) flushTerminalInput();
  } else if (target.closest('[data-filter]')) {
    clearTimeout(typingTimer);
    typingTimer = setTimeout(() => target.isConnected && filter(target.form), TYPING_PAUSE_MS);
  } else if (target.closest('#scope') && (!inputType || inputType === 'insertReplacementText')) {
    filter(target.form);
  } else if (target.closest('#editor')) {
    $('button[value=apply]')?.parentNode.remove();
  }
});

addEventListener('keydown', (event) => {
  if (event.target.closest('#terminal')) return terminalKey(event);
  if (event.key === 'Escape') $('#menu').ariaExpanded = 'false';
  if (event.target.matches('input, textarea, select') || event.ctrlKey || event.metaKey || event.altKey) return;
  const rows = $$('tbody tr, .feed > li, .tree div', main).map((row) => $('a', row)).filter(Boolean);
  const at = rows.indexOf(event.target);
  const next = { '/': $('#search input'), n: $('#scope input'), f: $('[data-filter] input'), j: rows[at + 1], k: rows[at - 1] }[event.key];
  if (!next) return;
  event.preventDefault();
  next.focus();
  next.select?.();
});

addEventListener('cancel', () => $('[data-cancel]')?.click(), true);
addEventListener('beforeunload', (event) => hasEdits() && event.preventDefault());
// The browser has already left the entry, so staying means adding it again.
addEventListener('popstate', () => (mayLeave(location.href, false) ? load(false) : history.pushState(null, '', shownUrl)));
addEventListener('pageshow', (event) => event.persisted && !hasEdits() && load(false));
document.addEventListener('visibilitychange', connect);

// The terminal's input, with xterm's key codes

const CURSOR_KEYS = { ArrowUp: 'A', ArrowDown: 'B', ArrowRight: 'C', ArrowLeft: 'D', End: 'F', Home: 'H' };
const NUMBERED_KEYS = { Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21 };
const OTHER_KEYS = { Enter: '\r', Backspace: '\x7f', Tab: '\t', Escape: '\x1b', F1: '\x1bOP', F2: '\x1bOQ', F3: '\x1bOR', F4: '\x1bOS' };
let terminalQueue = Promise.resolve();

// Requests go one at a time, so that keys arrive in order.
function sendToTerminal(fields) {
  const body = new URLSearchParams({ ...fields, session: $('#terminal').dataset.session });
  const [path, result] = [location.pathname, $('#result')];
  terminalQueue = terminalQueue.then(() => post(path, body, result));
}

function type(text) {
  sendToTerminal({ do: 'type', text });
  $('#terminal').scrollTop = $('#terminal').scrollHeight;
}

function flushTerminalInput() {
  const input = $('#terminal textarea');
  if (input?.value) type(input.value.replaceAll('\n', '\r'));
  if (input) input.value = '';
}

function keyCode({ key, ctrlKey, altKey, shiftKey, metaKey, isComposing }) {
  // These leave the terminal, paste, or belong to the browser.
  if (metaKey || isComposing || (shiftKey && (ctrlKey || key === 'Tab' || key === 'Insert')) || (ctrlKey && key === 'v')) return '';
  const modifiers = 1 + shiftKey + 2 * altKey + 4 * ctrlKey;
  if (key in CURSOR_KEYS) return `\x1b${modifiers > 1 ? `[1;${modifiers}` : $('[data-application]') ? 'O' : '['}${CURSOR_KEYS[key]}`;
  if (key in NUMBERED_KEYS) return `\x1b[${NUMBERED_KEYS[key]}~`;
  if (ctrlKey && !altKey && /^[a-z[\\\] ]$/i.test(key)) return String.fromCharCode(key.charCodeAt(0) & 31);
  if (altKey && !ctrlKey && /^[a-z.]$/.test(key)) return `\x1b${key}`;
  return OTHER_KEYS[key];
}

function terminalKey(event) {
  const code = keyCode(event);
  if (!code) return;
  event.preventDefault();
  type(code);
}

addEventListener('compositionend', flushTerminalInput);
addEventListener('paste', (event) => {
  if (!event.target.closest?.('#terminal')) return;
  event.preventDefault();
  const text = event.clipboardData.getData('text').replaceAll('\x1b', '').replace(/\r?\n/g, '\r');
  type($('[data-bracketed]') ? `\x1b[200~${text}\x1b[201~` : text);
});

// The style sheet gives the hidden input the size of one cell.
const terminalSize = new ResizeObserver(([{ target, contentRect }]) => {
  if (!target.isConnected) return;
  const cell = $('textarea', target).getBoundingClientRect();
  sendToTerminal({ do: 'resize', columns: Math.floor(contentRect.width / cell.width), rows: Math.floor(contentRect.height / cell.height) });
});

load(false);
