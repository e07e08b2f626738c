// Asks for a name and a password when the node wants them.

import { onSignIn, signIn, signOut, user } from "./access.js";
import { dialog, failure, h } from "./dom.js";

let open = null;

/** Shows the form until the node accepts a password. Resolves to false if the user gives up. */
function showForm(resolve) {
  let isDone = false;
  const name = h("input", {
    name: "username",
    autocomplete: "username",
    required: true,
    autofocus: true,
  });
  const password = h("input", {
    name: "password",
    type: "password",
    autocomplete: "current-password",
  });
  const text = h("div", {}, h("p", {}, "This node asks for a name and a password."));
  const submit = h("button", { class: "main" }, "Sign in");
  const onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    try {
      await signIn(name.value, password.value);
      isDone = true;
      box.close();
    } catch (error) {
      const isLost = error instanceof TypeError;
      text.replaceChildren(failure(isLost ? new Error("The node does not answer.") : error));
      password.select();
    }
    submit.disabled = false;
  };
  const form = (close) =>
    h(
      "form",
      { onsubmit },
      h("h2", {}, "Sign in"),
      text,
      h("label", {}, "Name", name),
      h("label", {}, "Password", password),
      h("div", { class: "actions" }, submit, h("button", { type: "button", onclick: close }, "Cancel")),
    );
  const box = dialog("Sign in", form, "small");
  box.addEventListener("close", () => resolve(isDone));
}

/** Shows who is signed in, a button to sign out, and one to sign in if that can help. */
export function prepareSignIn(label, button, signInButton) {
  const showUser = async () => {
    const { name, permissions, authorization, isBrowsers } = await user().catch(() => ({}));
    label.textContent = name ? `Signed in as ${name}` : "";
    button.hidden = !authorization;
    signInButton.hidden = Boolean(name || !permissions || isBrowsers || open);
  };
  // One form serves all requests that wait.
  const ask = () => {
    open ??= new Promise(showForm).finally(() => {
      open = null;
      showUser();
    });
    showUser();
    return open;
  };
  onSignIn(ask);
  showUser();
  button.addEventListener("click", () => {
    signOut();
    location.reload();
  });
  signInButton.addEventListener("click", async () => (await ask()) && location.reload());
}
