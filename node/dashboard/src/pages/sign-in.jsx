// The two ways in: the link of an invitation, and a token.

import { request, setSession, setToken } from '../api.js';
import { Field, Form } from '../parts/forms.jsx';
import { Icon } from '../parts/icon.jsx';

const Entrance = (form) => (
  <main class="card sign-in">
    <h1 class="brand">
      <Icon name="logo" /> Starling
    </h1>
    <Form {...form} />
    <a href="manual/operate/access.html" target="_blank">
      Help
    </a>
  </main>
);

export function SignIn() {
  async function signIn({ token }) {
    setToken(token.trim());
    await request('GET', 'v1/session').catch((error) => {
      setToken('');
      throw error;
    });
  }
  return (
    <Entrance action="Sign in" onSubmit={signIn}>
      <p>Open the link of your invitation. If your session has ended, ask an administrator for a new link.</p>
      <Field
        label="Token"
        name="token"
        type="password"
        required
        autofocus
        hint="A token with the scope read works too, and stays in this tab only."
      />
    </Entrance>
  );
}

/** It waits for a click, so that the preview of a mail or chat program does not use up the link. */
export function Join({ code = '' }) {
  async function accept() {
    // A query reads the `+` of an email address as a space.
    setSession((await request('POST', 'v1/session', { code: code.replaceAll(' ', '+') })).token);
    location.replace(location.pathname);
  }
  return (
    <Entrance action="Accept the invitation" onSubmit={accept} onCancel={() => location.replace('#/')}>
      <p>This link signs this browser in to {location.host}. It works once.</p>
    </Entrance>
  );
}

export async function signOut({ is_person }) {
  if (is_person) {
    if (!confirm('Signing out ends this session for good. To sign in again, you need a new link.')) return;
    const warn = ({ message }) => alert(`This browser forgets the session, but could not revoke it. ${message}`);
    await request('DELETE', 'v1/session').catch(warn);
  }
  setSession('');
  location.reload();
}
