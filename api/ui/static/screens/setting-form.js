// The form of a setting, for screens that load it when it opens.
export { SettingForm as default } from "../parts/setting-form.js";
