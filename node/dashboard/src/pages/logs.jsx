// The requests of all nodes as they end.

import { useEffect, useState } from 'preact/hooks';
import { follow, query } from '../api.js';
import { Card, Failure } from '../parts/basics.jsx';
import { Field, Form } from '../parts/forms.jsx';
import { linkNearby, navigate } from '../route.js';
import { RequestTable } from './request.jsx';

const LINES_MAX = 200;
const NOTICES_MAX = 3;
const DRAW_MS = 300;
const RETRY_MS = 2000;

export function Logs({ route: { where, service }, mesh }) {
  const [isPaused, setPaused] = useState(false);
  const ofSite = where ? `service='${service}' and (${where})` : `service='${service}'`;
  const { requests, notices, error } = useLog(service ? ofSite : where, isPaused);
  const pause = <button onClick={() => setPaused(!isPaused)}>{isPaused ? 'Resume' : 'Pause'}</button>;
  return (
    <Card title="Live requests" note={isPaused ? 'paused' : `the last ${LINES_MAX}, from all nodes`} actions={pause}>
      <div class="inline">
        <Form action="Apply" onSubmit={(fields) => navigate({ where: fields.where.trim() })}>
          <Field
            key={where}
            label="Filter"
            name="where"
            defaultValue={where}
            placeholder="status>=500 and path~^/api/"
          />
        </Form>
      </div>
      <div class="stack result">
        <Failure error={error} />
        {notices.length > 0 && <small role="status">{notices.join(' · ')}</small>}
        <RequestTable
          mesh={mesh}
          rows={requests}
          rowKey={({ row }) => row}
          empty={
            <>
              No request has ended yet. <a href={linkNearby('requests')}>Search earlier ones</a>
            </>
          }
        />
      </div>
    </Card>
  );
}

/** A node serves few followers, so a paused or hidden page closes its stream. */
function useLog(where, isPaused) {
  const [log, setLog] = useState({ requests: [], notices: [] });
  const [isHidden, setHidden] = useState(document.hidden);
  useEffect(() => {
    const note = () => setHidden(document.hidden);
    document.addEventListener('visibilitychange', note);
    return () => document.removeEventListener('visibilitychange', note);
  }, []);
  useEffect(() => {
    if (isPaused || isHidden) return;
    const stop = new AbortController();
    let next = log.where === where ? log : { where, requests: [], notices: [] };
    let retry;
    function receive(texts) {
      const isNotice = (text) => text.startsWith('{"notice"');
      const notices = texts.filter(isNotice).map((text) => JSON.parse(text).notice);
      let row = next.requests[0]?.row ?? 0;
      const latest = texts.filter((text) => !isNotice(text)).slice(-LINES_MAX);
      const requests = latest.map((text) => ({ ...JSON.parse(text), row: ++row })).reverse();
      next = {
        where,
        requests: [...requests, ...next.requests].slice(0, LINES_MAX),
        notices: [...new Set([...notices.reverse(), ...next.notices])].slice(0, NOTICES_MAX),
      };
    }
    const connect = () =>
      follow(`v1/logs?${query({ where })}`, receive, stop.signal).catch((error) => {
        next = { ...next, notices: [], error };
        if (!stop.signal.aborted && !(error.status < 500)) retry = setTimeout(connect, RETRY_MS);
      });
    connect();
    const drawing = setInterval(() => setLog(next), DRAW_MS);
    return () => {
      stop.abort();
      clearInterval(drawing);
      clearTimeout(retry);
    };
  }, [where, isPaused, isHidden]);
  return log;
}
